import Base
import Gossip
import Synchronization

/// What an operator can block at their own node. A block takes effect immediately and only at that node.
public enum BlockKind: String, Codable, Sendable, CaseIterable {
    /// A site, or one node: `SITE` or `SITE/NODE`.
    case peer
    /// A subject or username.
    case user
    /// The id of an API key, or the name of a static token.
    case key
    case model
    /// All traffic except this node's own users on its own models. Has no subject.
    case isolation
}

/// An operator's block: its target, reason, author and validity period.
public struct Block: Codable, Sendable, Hashable {
    public let id: String
    public let kind: BlockKind
    /// Empty for an isolation.
    public let subject: String
    /// Free text from the operator, shown only to operators.
    public let reason: String
    /// Who set it.
    public let by: String
    /// Seconds since 1970.
    public let at: UInt64
    /// Expiry in wall-clock seconds since 1970, or nil if the block lasts until it is lifted.
    public let until: UInt64?

    /// Maximum length of a subject and of a reason, in bytes.
    public static let subjectBytes = 256
    public static let reasonBytes = 512
    /// Maximum number of blocks per node.
    public static let allowed = 4096

    public init(
        id: String, kind: BlockKind, subject: String, reason: String, by: String, at: UInt64, until: UInt64? = nil
    ) {
        self.id = id
        self.kind = kind
        self.subject = subject
        self.reason = reason
        self.by = by
        self.at = at
        self.until = until
    }

    public func isActive(nowSeconds: UInt64) -> Bool { until.map { nowSeconds < $0 } ?? true }

    /// The reason given when this block excludes a candidate.
    var exclusion: String {
        switch kind {
        case .peer: "this node's operator has blocked \(subject)"
        case .isolation: "this node is isolated by its operator"
        case .model: "this node's operator has blocked the model"
        case .user, .key: "this node's operator has blocked the user"
        }
    }

    /// The error message for the blocked client. It omits the operator's reason, which is private.
    public func message(at me: NodeID) -> String {
        switch kind {
        case .peer: "\(subject) is blocked by the operator of \(me) (block \(id))"
        case .user: "you are blocked by the operator of \(me) (block \(id)): ask them"
        case .key: "this key is blocked by the operator of \(me) (block \(id)): ask them"
        case .model: "the model \(subject) is blocked by the operator of \(me) (block \(id))"
        case .isolation: "\(me) is isolated by its operator (block \(id)): it serves only its own users, with its own models"
        }
    }
}

/// A snapshot of a node's blocks. Blocks that have expired by the wall clock are ignored, even if they are not removed yet.
public final class BlockSet: Sendable {
    /// All blocks, oldest first.
    public let all: [Block]
    private let peers: [String: Block]
    private let users: [String: Block]
    private let keys: [String: Block]
    private let models: [String: Block]
    private let isolations: [Block]
    private let names: UserNames?

    /// - Parameter blocks: if several have the same kind and subject, the last one wins.
    public init(_ blocks: [Block], names: UserNames? = nil) {
        all = blocks
        self.names = names
        func table(_ kind: BlockKind, _ name: (String) -> String = { $0 }) -> [String: Block] {
            Dictionary(blocks.filter { $0.kind == kind }.map { (name($0.subject), $0) }) { $1 }
        }
        peers = table(.peer)
        users = table(.user) { $0.lowercased() }
        keys = table(.key)
        models = table(.model)
        isolations = blocks.filter { $0.kind == .isolation }
    }

    /// The block on a node, its site or its whole linked federation, if any.
    public func peer(_ node: NodeID, nowSeconds: UInt64) -> Block? {
        if peers.isEmpty { return nil }
        if let federation = node.federation, let block = Self.activeBlock(peers["\(federation):*"], nowSeconds) {
            return block
        }
        return Self.activeBlock(peers[node.siteName], nowSeconds) ?? Self.activeBlock(peers["\(node)"], nowSeconds)
    }

    /// The block on a subject, or on any name that it has had.
    public func user(_ identity: UserIdentity?, nowSeconds: UInt64) -> Block? {
        guard !users.isEmpty, let identity else { return nil }
        var known = [identity.subject, identity.subjectInDomain, identity.claimedName] + (names?.names(of: identity) ?? [])
        if identity.localUserID != nil { known.append(UserIdentity.staticPrefix + identity.staticName) }
        return known.lazy.compactMap { Self.activeBlock(self.users[$0.lowercased()], nowSeconds) }.first
    }

    /// The block on a request's user, or on any name that its end user has had.
    public func user(of user: RequestUser?, nowSeconds: UInt64) -> Block? {
        if let block = self.user(user?.identity, nowSeconds: nowSeconds) { return block }
        guard !users.isEmpty, let user, user.endUser != nil else { return nil }
        let known = [user.accountName, user.accountSubject] + (names?.names(ofEndUser: user) ?? [])
        return known.lazy.compactMap { Self.activeBlock(self.users[$0.lowercased()], nowSeconds) }.first
    }

    /// The block on an API key, or on the static token behind a local identity. Blocking a static token also blocks its keys.
    ///
    /// - Parameter id: the ID of the API key, or nil for another kind of token.
    public func key(_ id: String?, of identity: UserIdentity?, nowSeconds: UInt64) -> Block? {
        if keys.isEmpty { return nil }
        if let id, let block = Self.activeBlock(keys[id], nowSeconds) { return block }
        guard let identity, identity.isStatic else { return nil }
        return Self.activeBlock(keys[identity.staticName], nowSeconds)
    }

    public func model(_ id: String, nowSeconds: UInt64) -> Block? {
        models.isEmpty ? nil : Self.activeBlock(models[id], nowSeconds)
    }

    public func isolation(nowSeconds: UInt64) -> Block? { isolations.first { $0.isActive(nowSeconds: nowSeconds) } }

    private static func activeBlock(_ block: Block?, _ nowSeconds: UInt64) -> Block? {
        guard let block, block.isActive(nowSeconds: nowSeconds) else { return nil }
        return block
    }

    // MARK: Requests

    /// The block that applies to a request wherever it would run, if any.
    public func matchingBlock(
        user: RequestUser?, key: String?, model: String, from peer: NodeID?, nowSeconds: UInt64
    ) -> Block? {
        if let peer {
            return self.peer(peer, nowSeconds: nowSeconds) ?? isolation(nowSeconds: nowSeconds)
                ?? self.user(of: user, nowSeconds: nowSeconds) ?? self.model(model, nowSeconds: nowSeconds)
        }
        return self.user(of: user, nowSeconds: nowSeconds) ?? self.key(key, of: user?.identity, nowSeconds: nowSeconds)
            ?? self.model(model, nowSeconds: nowSeconds)
    }

    /// The block that forbids sending to another node, if any.
    public func matchingBlock(sendingTo node: NodeID, nowSeconds: UInt64) -> Block? {
        peer(node, nowSeconds: nowSeconds) ?? isolation(nowSeconds: nowSeconds)
    }

    // MARK: Published catalog

    /// The variant as this node's catalog publishes it. A model that other nodes cannot use is shown as in maintenance.
    public func published(_ variant: Variant, nowSeconds: UInt64) -> Variant {
        let isBlocked = [variant.id, variant.parent ?? variant.id].contains { model($0, nowSeconds: nowSeconds) != nil }
        guard isBlocked || isolation(nowSeconds: nowSeconds) != nil else { return variant }
        var published = variant
        published.state = .maintenance
        published.stateReason = isBlocked ? "blocked by the site's operator" : "the node is isolated by its operator"
        published.direct = nil
        return published
    }

    /// A key over the inputs of `published`. The catalog changes when it does.
    public func publishedKey(nowSeconds: UInt64) -> [String] {
        (Array(models.values) + isolations).filter { $0.isActive(nowSeconds: nowSeconds) }.map(\.id).sorted()
    }
}

/// The active blocks of this node, shared by all its components. If there are none, a lookup costs one atomic load.
public final class Blocks: Sendable {
    private let isSet = Atomic<Bool>(false)
    private let blockSet = Locked<BlockSet?>(nil)
    private let lists = Locked(Lists())

    private struct Lists {
        var operators: [Block] = []
        var temporary: [Block] = []
    }

    public let names: UserNames

    public init(names: UserNames = UserNames()) { self.names = names }

    /// Nil if nothing is blocked.
    public var current: BlockSet? {
        @inline(__always) get { isSet.load(ordering: .acquiring) ? locked() : nil }
    }

    private func locked() -> BlockSet? { blockSet.withLock { $0 } }

    /// Applies to all later lookups. In-flight requests need `MeshState.enforceBlocks`.
    public func set(_ blocks: [Block]) { change { $0.operators = blocks } }

    /// Adds a block that the node needs for a moment. It is neither stored nor listed, and `set` leaves it in place.
    public func addTemporary(_ block: Block) { change { $0.temporary.append(block) } }

    public func removeTemporary(_ block: Block) {
        change { lists in
            if let index = lists.temporary.firstIndex(of: block) { lists.temporary.remove(at: index) }
        }
    }

    private func change(_ edit: (inout Lists) -> Void) {
        lists.withLock { lists in
            edit(&lists)
            let blocks = lists.operators + lists.temporary
            blockSet.withLock { $0 = blocks.isEmpty ? nil : BlockSet(blocks, names: names) }
            isSet.store(!blocks.isEmpty, ordering: .releasing)
        }
    }
}
