import API
import CLinux
import Gossip
import NodeCore
import Routing
import Selection
import Transport

/// Ends all requests of a user at this node, and refuses new ones until it is lifted.
struct UserSuspension: Sendable {
    /// How long a request may take to end by itself before its connection is closed, as under an operator's block.
    private static let graceNanoseconds: UInt64 = 4_000_000_000
    private static let timeoutNanoseconds: UInt64 = 15_000_000_000
    private static let pollInterval = Duration.milliseconds(20)

    private let node: NodeContext
    private let block: Block
    /// The user's names in lower case. That is all that is known of a request that the router does not have.
    private let names: Set<String>
    private let spared: ObjectIdentifier?
    /// In monotonic nanoseconds.
    private let startedAt: UInt64

    /// - Parameters:
    ///   - user: a name or a subject.
    ///   - spared: the exchange that asks for this, which may be the user's own.
    init(of user: String, knownAs entries: [UserNames.Entry], _ node: NodeContext, sparing spared: ObjectIdentifier?) {
        let identity = UserIdentity(subject: user, username: user)
        let known = [identity.isStatic ? identity.staticName : user] + entries.flatMap { [$0.name, $0.person] }
        names = Set(known.map { $0.lowercased() })
        block = Block(id: "of a purge", kind: .user, subject: user, reason: "", by: "", at: 0)
        self.node = node
        self.spared = spared
        let meshState = node.meshState
        meshState.blocks.addTemporary(block)
        startedAt = mesh_monotonic_ns()
        for worker in node.environment.workers { worker.spawn { await meshState.enforceBlocks(on: $0) } }
    }

    func lift() { node.meshState.blocks.removeTemporary(block) }

    /// - Returns: false if some have not ended in time.
    func awaitEndOfRequests() async -> Bool {
        while true {
            let waited = mesh_monotonic_ns() - startedAt
            guard await hasRequests(closingConnections: waited >= Self.graceNanoseconds) else { return true }
            guard waited < Self.timeoutNanoseconds, (try? await Task.sleep(for: Self.pollInterval)) != nil else {
                return false
            }
        }
    }

    /// A connection hands its request to a shared run or to the router. Looking in that order misses none that moves on meanwhile.
    private func hasRequests(closingConnections: Bool) async -> Bool {
        var hasExchanges = false
        for worker in node.environment.workers {
            let count = await worker.withOpenExchanges { exchanges in
                let own = exchanges.filter(mayStoreUsersData)
                for exchange in own where closingConnections {
                    exchange.abort(TransportError(.revoked, "the request was ended by the operator"))
                }
                return own.count
            }
            if count > 0 { hasExchanges = true }
        }
        if hasExchanges || node.api.idempotency?.hasRun(where: isUser) == true { return true }
        let blocks = BlockSet([block], names: node.meshState.blocks.names)
        for worker in node.environment.workers where await worker.run({ blocks.hasUsersRequest(on: $0) }) { return true }
        return false
    }

    /// Such as an upload, or a request whose body is still on its way. Later requests meet the block.
    private func mayStoreUsersData(_ exchange: HTTPExchange) -> Bool {
        guard ObjectIdentifier(exchange) != spared, exchange.startedAt <= startedAt else { return false }
        return exchange.request.head.method == .post && isUser(exchange.request.user)
    }

    /// The requests of a key's end users are also its owner's.
    private func isUser(_ account: String) -> Bool {
        names.contains(account.lowercased()) || names.contains(EndUser.owner(in: account).lowercased())
    }
}
