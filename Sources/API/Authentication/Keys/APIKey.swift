import APITypes
import Base
import FoundationEssentials
import Gossip
import OperatingSystem
import Selection
import Transport
import Trust

/// A key's restrictions, on top of its owner's.
package struct KeyLimits: Codable, Sendable, Equatable {
    /// The allowed model IDs; nil for all that the owner may use.
    package var models: [String]?
    /// The project that all its usage is charged to; nil for any of the owner's.
    package var project: String?
    /// Maximum tokens per UTC day.
    package var tokensPerDay: Int?
    /// The CIDR blocks that it may be used from; nil for any address.
    package var networks: [String]?

    package static let maxModels = 64
    package static let maxNetworks = 32
    package static let tokensPerDayRange = 1...1_000_000_000_000
    package static let maxTextBytes = 256
}

/// One API key, without its secret. The owner's identity is shared by all keys of one owner.
package final class APIKey: Sendable {
    package let id: String
    package let name: String
    let digest: SHA256Digest
    package let owner: KeyOwner
    /// SHA-256 of the static token that created the key, which is valid only as long as that token; nil for other kinds of token.
    package let token: SHA256Digest?
    /// Creation time, in seconds since 1970.
    package let createdAt: UInt64
    package let expiresAt: UInt64
    package let limits: KeyLimits
    private let networks: [NetworkBlock]
    private let use: Locked<Use>

    /// The key's mutable usage state.
    package struct Use: Sendable, Equatable {
        /// Time of the last use, in seconds since 1970; 0 if never used.
        package var lastUsedAt: UInt64 = 0
        /// When this state was last persisted.
        var savedAt: UInt64 = 0
    }

    init(
        id: String, name: String, digest: SHA256Digest, owner: KeyOwner, token: SHA256Digest? = nil, createdAt: UInt64,
        expiresAt: UInt64, limits: KeyLimits, use: Use = Use()
    ) {
        self.id = id
        self.name = name
        self.digest = digest
        self.owner = owner
        self.token = token
        self.createdAt = createdAt
        self.expiresAt = expiresAt
        self.limits = limits
        networks = (limits.networks ?? []).compactMap { NetworkBlock($0) }
        self.use = Locked(use)
    }

    package var used: Use { use.withLock { $0 } }

    /// Minimum interval between writes of a key's last use. A crash loses at most this much.
    static let saveIntervalSeconds: UInt64 = 60

    /// Records a use. Returns the state to persist, if a write is due.
    package func recordUse(nowSeconds: UInt64) -> Use? {
        use.withLock {
            $0.lastUsedAt = nowSeconds
            guard nowSeconds >= $0.savedAt + Self.saveIntervalSeconds || nowSeconds < $0.savedAt else { return nil }
            $0.savedAt = nowSeconds
            return $0
        }
    }

    /// Takes note of a use at another replica, which stores it itself.
    package func noteUse(at seconds: UInt64) { use.withLock { $0.lastUsedAt = max($0.lastUsedAt, seconds) } }

    /// Whether the key may be used from an address. An unknown address matches no block.
    ///
    /// - Parameter address: takes a system call, so it is evaluated only for a key that is limited to networks.
    func allows(_ address: @autoclosure () -> SocketAddress?) -> Bool {
        guard limits.networks != nil else { return true }
        guard let address = address() else { return false }
        return networks.contains { $0.contains(address) }
    }
}

/// The owner of API keys: their last seen identity, which is checked at each use of a key.
package final class KeyOwner: Sendable {
    package let subject: String
    private let state: Locked<State>

    package struct State: Sendable {
        package var user: RequestUser
        /// When the identity provider last confirmed the user, as Unix time in seconds.
        package var seenAt: UInt64
    }

    package init(_ identity: UserIdentity, seenAt: UInt64) {
        subject = identity.subject
        state = Locked(State(user: RequestUser(identity), seenAt: seenAt))
    }

    package var current: State { state.withLock { $0 } }

    /// Adopts an identity seen at another time, if that is more recent.
    func recordIdentity(_ identity: UserIdentity, ifAfter seenAt: UInt64) {
        state.withLock { if seenAt > $0.seenAt { $0 = State(user: RequestUser(identity), seenAt: seenAt) } }
    }

    /// Records a freshly confirmed identity.
    ///
    /// - Returns: whether to persist it, because it changed or the last update is old.
    func recordIdentity(_ identity: UserIdentity, at nowSeconds: UInt64, recheckSeconds: UInt64) -> Bool {
        state.withLock {
            if $0.user.identity == identity, nowSeconds < $0.seenAt + recheckSeconds { return false }
            let hasChanged = $0.user.identity != identity
            if hasChanged { $0.user = RequestUser(identity) }
            // Replicas keep the identity that was seen last, so a change must count as later, whatever the clock says.
            $0.seenAt = hasChanged ? max(nowSeconds, $0.seenAt + 1) : nowSeconds
            return true
        }
    }
}

package struct WeakOwner {
    weak var owner: KeyOwner?
}

extension CreateKeyRequest {
    /// Maximum size of the request body.
    package static let bodyBytes = 32_768
    private static let maxNameCharacters = 64
    private struct Body: Decodable {
        var name: String
        var expiresInSeconds: Double?
        var models: [String]?
        var project: String?
        var tokensPerDay: Int?
        var networks: [String]?
    }

    private struct FieldNames: Decodable {
        var names: [String]
        init(from decoder: any Decoder) throws {
            names = try decoder.container(keyedBy: JSONCoding.Key.self).allKeys.map(\.stringValue)
        }
    }

    private static let members = ["name", "expiresInSeconds", "models", "project", "tokensPerDay", "networks"]

    /// Parses the body of `POST /v1/keys`. Unknown fields are rejected, so that a misspelled limit is not silently lost.
    package init(json: [UInt8]) throws(APIError) {
        let data = Data(json)
        guard let names = try? JSONDecoder().decode(FieldNames.self, from: data).names else {
            throw APIError(400, code: "invalid_json", "the body is not a JSON object with a \"name\"")
        }
        if let unknown = names.first(where: { !Self.members.contains($0) }) {
            let hint = nearest(unknown, among: Self.members).map { "; did you mean \($0)?" } ?? ""
            throw APIError(400, code: "unknown_parameter", parameter: String(unknown.prefix(64)), "no such field\(hint)")
        }
        let body: Body
        do {
            body = try JSONDecoder().decode(Body.self, from: data)
        } catch DecodingError.typeMismatch(_, let context), DecodingError.valueNotFound(_, let context),
            DecodingError.dataCorrupted(let context)
        {
            let name = context.codingPath.first?.stringValue ?? "name"
            throw .invalidParameter(name, "\(name) is of the wrong type")
        } catch {
            throw APIError(400, code: "missing_parameter", parameter: "name", "a key needs a name")
        }
        self.init(
            name: body.name,
            expiresInSeconds: try KeyLifetime.secondsRange.seconds(body.expiresInSeconds, of: "expiresInSeconds"),
            limits: KeyLimits(
                models: body.models, project: body.project, tokensPerDay: body.tokensPerDay, networks: body.networks))
        try check()
    }

    /// Validates all fields.
    package func check() throws(APIError) {
        func isText(_ text: String) -> Bool { text.isLine(maximumBytes: KeyLimits.maxTextBytes) }
        guard isText(name), name.unicodeScalars.count <= Self.maxNameCharacters else {
            throw .invalidParameter(
                "name", "the name must have 1 to \(Self.maxNameCharacters) characters, and no control characters")
        }
        if let project = limits.project, !isText(project) { throw .invalidParameter("project", "invalid project name") }
        if let models = limits.models {
            guard (1...KeyLimits.maxModels).contains(models.count), models.allSatisfy(isText) else {
                throw .invalidParameter("models", "models must list 1 to \(KeyLimits.maxModels) model ids")
            }
        }
        if let tokens = limits.tokensPerDay, !KeyLimits.tokensPerDayRange.contains(tokens) {
            throw .invalidParameter(
                "tokensPerDay", "tokensPerDay must be from 1 to \(KeyLimits.tokensPerDayRange.upperBound)")
        }
        if let networks = limits.networks {
            guard (1...KeyLimits.maxNetworks).contains(networks.count) else {
                throw .invalidParameter("networks", "networks must list 1 to \(KeyLimits.maxNetworks) blocks")
            }
            if let invalid = networks.first(where: { NetworkBlock($0) == nil }) {
                throw .invalidParameter("networks", "\(invalid.prefix(64)) is not an address block such as 10.0.0.0/8")
            }
        }
    }
}
