/// The usage record of one request: who requested what, where it arrived and ran, what it consumed and how it ended. It holds no prompt or
/// response content.
public struct AccountRow: Sendable, Equatable, Codable {
    /// Unique per entry node.
    public var requestID: String
    /// The node where the request arrived, and the node that ran it (nil if none did).
    public var entry: String
    public var server: String?
    /// Arrival time, in milliseconds since 1970.
    public var at: UInt64
    /// The user's name, and the identity provider's subject for that user.
    public var user: String
    public var subject: String
    /// ID of the API key used.
    public var key: String?
    public var project: String?
    public var model: String
    public var variant: String
    public var route: String
    /// The request ran directly on the endpoint of a site whose nodes were unreachable, so none of them has a record of it.
    public var isDirect = false
    /// The request continued another site's response. Its input is counted with the first part, at the entry node.
    public var isContinuation = false
    /// 1, or 0 if another site continued the request and that site's record counts instead.
    public var requests = 1
    /// 1 if the request failed.
    public var failures = 0
    public var inputTokens = 0
    public var outputTokens = 0
    /// Input tokens that the server took from its cache.
    public var cachedTokens = 0
    public var isEstimated = false
    public var firstTokenMilliseconds: Int?
    public var milliseconds = 0
    public var outcome: String
    /// The HTTP status that the client received.
    public var status: Int

    public init(
        requestID: String, entry: String, server: String?, at: UInt64, user: String, subject: String, key: String? = nil,
        project: String? = nil, model: String, variant: String = "", route: String, outcome: String, status: Int
    ) {
        self.requestID = requestID
        self.entry = entry
        self.server = server
        self.at = at
        self.user = user
        self.subject = subject
        self.key = key
        self.project = project
        self.model = model
        self.variant = variant
        self.route = route
        self.outcome = outcome
        self.status = status
    }

    /// The lowercased domain of the user name; empty if there is none.
    public var institution: String {
        // An end user's name is only its program's word. It ends with the name of the key's owner.
        let name = user.split(separator: " ").last ?? ""
        // A user whose name does not count goes by a subject, which is a URL.
        guard !name.utf8.contains(UInt8(ascii: "/")), let at = name.lastIndex(of: "@") else { return "" }
        return name[name.index(after: at)...].lowercased()
    }
}

/// A node's role in a request: it received the request, ran it, or both.
public enum AccountScope: String, Codable, Sendable, CaseIterable {
    case entered, served

    /// The bit for this scope in the `scope` column.
    public var bit: Int64 { self == .entered ? 1 : 2 }
}

/// Whether the two nodes involved in a request agree on its usage record.
public enum AccountState: Int64, Sendable {
    /// Not compared yet.
    case open
    case agreed, disputed
}
