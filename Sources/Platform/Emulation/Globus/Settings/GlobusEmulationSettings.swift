import Base
import Transport

/// The data and behaviour of an emulation of Globus Auth, Groups and Compute.
public struct GlobusEmulationSettings: Sendable, Equatable {
    /// An application registered with Globus Auth.
    public struct Client: Sendable, Equatable {
        public var id: String
        /// The client secret; nil for a native application.
        public var secret: String?
        /// The allowed redirect URIs.
        public var redirects: [String] = []
    }

    /// A group that a user is, or was, in.
    public struct Group: Sendable, Equatable {
        public var id: String
        public var name: String
        /// The user's membership status: `active`, `pending`, and so on.
        public var status = "active"
    }

    /// A preconfigured access token.
    public struct Token: Sendable, Equatable {
        public var token: String
        /// The resource server, a client's id; nil: the first confidential client.
        public var client: String?
        /// The token's scope; nil means the client's `action_all`.
        public var scope: String?
        /// The token's lifetime; nil means `tokenSeconds`.
        public var expiresInSeconds: Double?
    }

    /// Someone who can log in.
    public struct User: Sendable, Equatable {
        public var username: String
        public var sub: String
        public var name: String?
        /// The identity provider's id.
        public var identityProvider: String
        public var identityProviderName: String
        /// The domain of the identity's username, if it differs from that of `username`.
        public var domain: String?
        public var tokens: [Token] = []
        public var groups: [Group] = []
        /// The result of each authentication policy. Unlisted policies cannot be evaluated.
        public var policies: [(String, Bool)] = []
        /// How long ago the user logged in, in seconds.
        public var authenticatedSecondsAgo = 60.0

        public static func == (a: User, b: User) -> Bool {
            a.username == b.username && a.sub == b.sub && a.tokens == b.tokens && a.groups == b.groups
        }
    }

    /// An endpoint of Globus Compute, with its engine.
    public struct Endpoint: Sendable, Equatable {
        public var id: String
        public var name: String
        /// Whether it is a core endpoint that starts a process for each configuration.
        public var isMultiUser = false
        /// Maximum number of functions running concurrently.
        public var workers = 4
        /// Whether it is connected; tasks wait while it is not.
        public var isOnline = true
        /// The manager count in the endpoint's status; nil omits it.
        public var managers: Int? = 1
        /// Startup delay after the first task of each configuration, in seconds.
        public var startSeconds = 0.0
        /// The interpreter that runs functions, a path or a command.
        public var python = "python3"
        /// The ids of the allowed functions; nil allows all.
        public var allowedFunctions: [String]?
        /// Added to the environment of its workers.
        public var environment: [String: String] = [:]
        /// The agent's release.
        public var agent = [4, 19, 0]
        /// The JSON Schema for `user_endpoint_config`, limited to the keywords that `SchemaCheck` supports.
        var schema: WireValue?
    }

    /// A preregistered function, given as source text.
    public struct Function: Sendable, Equatable {
        public var id: String
        public var name: String
        public var source: String
    }

    /// The IP address to listen on.
    public var address = "127.0.0.1"
    /// The port to listen on; 0 lets the kernel choose.
    public var port: UInt16 = 0
    /// The seed for all generated ids and tokens.
    public var seed: UInt64 = 0
    public var clients: [Client] = []
    public var users: [User] = []
    public var endpoints: [Endpoint] = []
    public var functions: [Function] = []
    /// Requests to Compute that one client may make in `rateSeconds`.
    public var rateRequests = 20
    /// Length of the rate limit window, in seconds.
    public var rateSeconds = 10.0
    /// Token lifetime in seconds. The default is 48 hours, as at Globus.
    public var tokenSeconds = 172_800.0
    /// The interval at which the agent publishes results, in seconds.
    public var pollLatencySeconds = 0.5
    /// How long a result waits to be fetched, in seconds.
    public var resultSeconds = 1800.0
    /// Maximum size of a submission's body, in bytes.
    public var submitBytes = 10_000_000
    /// Maximum length of a serialized result, in characters.
    public var resultCharacters = 10_485_760
    /// The file that receives the functions' output; nil means standard error.
    public var functionOutput: String?

    public init() {}
}

extension GlobusEmulationSettings {
    /// Parses a configuration.
    ///
    /// - Parameter path: the file name for error messages.
    /// - Throws: `.system` with a one-line message that names the file, line, member and allowed values.
    public init(configuration bytes: [UInt8], path: String) throws(TransportError) {
        do throws(JSONError) {
            var cursor = try SettingsCursor(WireJSON.parseStrictly(bytes))
            self.init()
            try read(&cursor)
            try cursor.finish()
        } catch {
            throw TransportError(.system, "\(path):\(error.line): \(error.reason)")
        }
    }

    private mutating func read(_ cursor: inout SettingsCursor) throws(JSONError) {
        clients = try cursor.objects("clients") { (item) throws(JSONError) in try Client(&item) }
        users = try cursor.objects("users") { (item) throws(JSONError) in try User(&item) }
        endpoints = try cursor.objects("endpoints") { (item) throws(JSONError) in try Endpoint(&item) }
        functions = try cursor.objects("functions") { (item) throws(JSONError) in
            Function(
                id: try item.requiredText("id"), name: try item.requiredText("name"), source: try item.requiredText("source")
            )
        }
        if let rate = cursor.value("rateLimit") {
            var limit = try SettingsCursor(rate, path: "rateLimit")
            rateRequests = try limit.integer("requests", 1...1_000_000) ?? rateRequests
            rateSeconds = try limit.number("seconds", 0.01...3600) ?? rateSeconds
            try limit.finish()
        }
        tokenSeconds = try cursor.number("tokenSeconds", 0...31_536_000) ?? tokenSeconds
        pollLatencySeconds = try cursor.number("pollLatencySeconds", 0...60) ?? pollLatencySeconds
        resultSeconds = try cursor.number("resultSeconds", 0...1_209_600) ?? resultSeconds
        submitBytes = try cursor.integer("submitBytes", 1...Self.maxSubmitBytes) ?? submitBytes
        resultCharacters = try cursor.integer("resultCharacters", 1...67_108_864) ?? resultCharacters
        functionOutput = try cursor.text("functionOutput")
    }

    static let maxSubmitBytes = 64 << 20
}

extension GlobusEmulationSettings.Client {
    init(_ cursor: inout SettingsCursor) throws(JSONError) {
        id = try cursor.requiredText("id")
        secret = try cursor.text("secret")
        redirects = try cursor.texts("redirects") ?? []
        let kind = try cursor.choice("kind", ["confidential", "native"])
        if let kind, (kind == "native") != (secret == nil) {
            throw cursor.failure("kind", "a confidential client has a secret, a native one has none")
        }
    }
}

extension GlobusEmulationSettings.User {
    init(_ cursor: inout SettingsCursor) throws(JSONError) {
        username = try cursor.requiredText("username")
        sub = try cursor.requiredText("sub")
        name = try cursor.text("name")
        identityProvider = try cursor.text("idp") ?? "a0000000-0000-4000-8000-00000000a271"
        identityProviderName = try cursor.text("idpName") ?? "Emulated identity provider"
        domain = try cursor.text("domain")
        groups = try cursor.objects("groups") { (item) throws(JSONError) in
            let id = try item.requiredText("id")
            let name = try item.text("name") ?? id
            return GlobusEmulationSettings.Group(
                id: id, name: name,
                status: try item.choice(
                    "status", ["active", "invited", "pending", "rejected", "removed", "left", "declined"]) ?? "active")
        }
        for member in cursor.value("policies")?.pairs ?? [] {
            guard let isSatisfied = member.value.truth else {
                throw cursor.failure("policies", "allowed: policy ids with true or false")
            }
            policies.append((member.name, isSatisfied))
        }
        authenticatedSecondsAgo = try cursor.number("authTime", 0...1_000_000_000) ?? authenticatedSecondsAgo
        for item in cursor.value("tokens")?.items ?? [] {
            if let token = item.text {
                tokens.append(GlobusEmulationSettings.Token(token: token))
                continue
            }
            var inner = try SettingsCursor(item, path: "\(cursor.path).tokens", line: item.pairs?.first?.line ?? 0)
            tokens.append(
                GlobusEmulationSettings.Token(
                    token: try inner.requiredText("token"), client: try inner.text("client"),
                    scope: try inner.text("scope"),
                    expiresInSeconds: try inner.number("expiresInSeconds", -1_000_000...1_000_000_000)))
            try inner.finish()
        }
    }
}

extension GlobusEmulationSettings.Endpoint {
    init(_ cursor: inout SettingsCursor) throws(JSONError) {
        id = try cursor.requiredText("id")
        name = try cursor.text("name") ?? id
        isMultiUser = try cursor.truth("multiUser") ?? isMultiUser
        workers = try cursor.integer("workers", 1...256) ?? workers
        isOnline = try cursor.choice("state", ["online", "offline"]) != "offline"
        // An explicit null means that the agent reports no manager count.
        managers = try cursor.integer("managers", 0...100_000) ?? (cursor.isNull("managers") || isMultiUser ? nil : 1)
        startSeconds = try cursor.number("startSeconds", 0...86_400) ?? startSeconds
        python = try cursor.text("python") ?? python
        allowedFunctions = try cursor.texts("allowedFunctions")
        for member in cursor.value("environment")?.pairs ?? [] {
            guard let text = member.value.text else {
                throw cursor.failure("environment", "allowed: an object with string values")
            }
            environment[member.name] = text
        }
        if let text = try cursor.text("agent") {
            agent = text.split(separator: ".").compactMap { Int($0) }
            guard agent.count == 3 else {
                throw cursor.failure("agent", "found \"\(text)\"; allowed: a release such as 4.19.0")
            }
        }
        schema = cursor.value("schema")
    }
}

/// Reads the members of a JSON object. Errors name the line, the member and the allowed values.
struct SettingsCursor {
    /// The object's path in error messages, such as `users[0]`; empty for the root.
    let path: String
    private let line: Int
    private let members: [WirePair]
    private var readMembers: Set<String> = []

    init(_ value: WireValue, path: String = "", line: Int = 1) throws(JSONError) {
        guard let members = value.pairs else {
            throw JSONError(
                line: line, reason: "\(path.isEmpty ? "the configuration" : path): found \(value.kind); allowed: an object")
        }
        self.path = path
        self.line = line
        self.members = members
    }

    private func name(_ member: String) -> String { path.isEmpty ? member : "\(path).\(member)" }

    func failure(_ member: String, _ reason: String) -> JSONError {
        JSONError(line: members.first { $0.name == member }?.line ?? line, reason: "\(name(member)): \(reason)")
    }

    /// A member's value; nil if it is missing or null.
    mutating func value(_ member: String) -> WireValue? {
        readMembers.insert(member)
        guard let value = members.first(where: { $0.name == member })?.value, value != .null else { return nil }
        return value
    }

    /// Whether a member is explicitly null.
    func isNull(_ member: String) -> Bool { members.contains { $0.name == member && $0.value == .null } }

    mutating func text(_ member: String) throws(JSONError) -> String? {
        guard let value = value(member) else { return nil }
        guard let text = value.text, !text.isEmpty else {
            throw failure(member, "found \(value.kind); allowed: a non-empty string")
        }
        return text
    }

    mutating func requiredText(_ member: String) throws(JSONError) -> String {
        guard let text = try text(member) else { throw failure(member, "is missing: a string") }
        return text
    }

    mutating func choice(_ member: String, _ allowed: [String]) throws(JSONError) -> String? {
        guard let text = try text(member) else { return nil }
        guard allowed.contains(text) else {
            throw failure(member, "found \"\(text)\"; allowed: \(allowed.joined(separator: ", "))")
        }
        return text
    }

    mutating func truth(_ member: String) throws(JSONError) -> Bool? {
        guard let value = value(member) else { return nil }
        guard let truth = value.truth else { throw failure(member, "found \(value.kind); allowed: true or false") }
        return truth
    }

    mutating func number(_ member: String, _ range: ClosedRange<Double>) throws(JSONError) -> Double? {
        guard let value = value(member) else { return nil }
        guard let number = value.number, range.contains(number) else {
            throw failure(member, "allowed: a number from \(range.lowerBound) to \(range.upperBound)")
        }
        return number
    }

    mutating func integer(_ member: String, _ range: ClosedRange<Int>) throws(JSONError) -> Int? {
        guard let value = value(member) else { return nil }
        guard let number = value.exactInteger, range.contains(number) else {
            throw failure(member, "allowed: an integer from \(range.lowerBound) to \(range.upperBound)")
        }
        return number
    }

    mutating func texts(_ member: String) throws(JSONError) -> [String]? {
        guard let value = value(member) else { return nil }
        let texts = value.items?.compactMap(\.text)
        guard let texts, texts.count == value.items?.count else { throw failure(member, "allowed: a list of strings") }
        return texts
    }

    /// Reads a list of objects, each with its own cursor.
    mutating func objects<Element>(
        _ member: String, _ read: (inout SettingsCursor) throws(JSONError) -> Element
    ) throws(JSONError) -> [Element] {
        guard let value = value(member) else { return [] }
        guard let items = value.items else { throw failure(member, "found \(value.kind); allowed: a list of objects") }
        var elements: [Element] = []
        for (index, item) in items.enumerated() {
            let line = item.pairs?.first?.line ?? members.first { $0.name == member }?.line ?? line
            var cursor = try SettingsCursor(item, path: "\(name(member))[\(index)]", line: line)
            elements.append(try read(&cursor))
            try cursor.finish()
        }
        return elements
    }

    /// - Throws: if the object has a member that was never read.
    func finish() throws(JSONError) {
        for member in members where !readMembers.contains(member.name) {
            throw JSONError(
                line: member.line,
                reason: "\(name(member.name)): unknown; allowed: \(readMembers.sorted().joined(separator: ", "))")
        }
    }
}
