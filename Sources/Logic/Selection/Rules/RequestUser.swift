import Gossip

/// The user of a request. A class, so that all code that needs the identity shares one copy.
public final class RequestUser: Sendable {
    /// Who is admitted. Access rules and stored objects go by this alone.
    public let identity: UserIdentity
    /// The project that another node asserted. Nil for this node's own users, whose requests name it themselves.
    public let project: String?
    /// Whom the request counts for, if its key may name others.
    public let endUser: EndUser?

    public init(_ identity: UserIdentity, project: String? = nil, endUser: EndUser? = nil) {
        self.identity = identity
        self.project = project
        self.endUser = endUser
    }

    /// The name in usage records, receipts and the fair queue.
    public var accountName: String { endUser?.name(below: identity.username) ?? identity.username }
    /// The subject in usage records.
    public var accountSubject: String { accountSubject(below: identity.subject) }

    /// - Parameter owner: any text that identifies the key's owner.
    /// - Returns: one that identifies the end user, if there is one.
    public func accountSubject(below owner: String) -> String { endUser?.subject(below: owner) ?? owner }
}

/// A user of a program that has one key for all its users, such as Open WebUI. It has its own usage, quotas, turns and prompt cache.
public final class EndUser: Sendable, Codable, Equatable {
    /// Derived from the key and the program's ID of the user.
    public let id: String
    /// The program's word for who it is, usually an e-mail address.
    public let name: String

    public static let maxTextBytes = 96
    /// Stands between an end user and the key's owner: `ann@example.org via webui`.
    private static let separator = " via "

    public init(id: String, name: String) {
        self.id = id
        self.name = name
    }

    /// Whether a text can be an ID or a name: visible ASCII, so that it fits into a header and cannot hold the separator.
    public static func isValid(_ text: String) -> Bool {
        (1...maxTextBytes).contains(text.utf8.count) && text.utf8.allSatisfy { (0x21...0x7E).contains($0) }
    }

    public var isValid: Bool { Self.isValid(id) && Self.isValid(name) }

    func name(below owner: String) -> String { name + Self.separator + owner }
    func subject(below owner: String) -> String { id + Self.separator + owner }

    /// The key's owner in an account's name or subject; the text itself if it is no end user's.
    public static func owner(in account: String) -> String {
        account.firstRange(of: separator).map { String(account[$0.upperBound...]) } ?? account
    }

    public static func == (a: EndUser, b: EndUser) -> Bool { a.id == b.id && a.name == b.name }
}
