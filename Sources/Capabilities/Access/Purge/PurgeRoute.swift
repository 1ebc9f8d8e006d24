import API
import APITypes
import Base
import Gossip
import NodeCore
import OperatingSystem
import Selection
import Storage
import Transport

/// Deletes a user's data from this node and its replicas, except for the audit log and the operator's blocks.
extension AccessCapability {
    func registerPurge(in registry: inout Registry) {
        registry.route(
            "purge", .post, "/mesh/purge", role: .operate, handler: purge,
            .init(
                .operators, "Delete a user's data from this node and its replicas",
                body: .init(schema: ["user": .text], example: #"{"user":"alice@example.org"}"#), response: .anything))
        registry.replicas.answer(PurgeOrder.question) { order, _ in await purgeHere(order, sparing: nil) }
    }

    private struct PurgeRequest: Decodable { var user: String }

    private struct PurgeOrder: Codable {
        /// A purge waits for the user's requests to end.
        static let question = ReplicaQuestion<PurgeOrder, PurgeOutcome>("purge", timeoutSeconds: 60)

        /// As the operator has named the user, and as the stores are to.
        let user: String
        let names: [String]
        let actor: String
    }

    private struct PurgeOutcome: Codable {
        /// The number of items, by the name of their store.
        var removed: [String: Int] = [:]
        var failed: [String] = []
    }

    private static let maxPurgeBodyBytes = 4096

    private func purge(_ call: HTTPCall) async throws(APIError) {
        let body = try await call.body(limit: Self.maxPurgeBodyBytes)
        guard let user = JSONCoding.decode(PurgeRequest.self, body)?.user,
            (1...Block.subjectBytes).contains(user.utf8.count)
        else {
            throw .invalidParameter("user", "user must be the name of the user to purge, 1 to \(Block.subjectBytes) bytes")
        }
        let order = PurgeOrder(user: user, names: try unambiguous(user), actor: call.actor)
        var outcome = await purgeHere(order, sparing: ObjectIdentifier(call.exchange))
        // What the replicas share is gone at all of them first, so that it is counted once.
        let unshared = await api.shareChanges()
        let others = await api.askReplicas(PurgeOrder.question, order)
        for (node, other) in others.answers {
            outcome.removed.merge(other.removed, uniquingKeysWith: &+)
            outcome.failed += other.failed.map { "\($0) at \(node)" }
        }
        let removed = removedCounts(of: outcome)
        guard outcome.failed.isEmpty else {
            throw APIError(
                503, type: "server_error", code: "purge_incomplete",
                "could not be removed: \(outcome.failed.joined(separator: ", ")); removed: \(Self.text(of: removed)). "
                    + "Try again: the node's log says why", retryAfterSeconds: 5)
        }
        await call.json(
            JSONWriter.object { root in
                root.field("user", user)
                root.object("removed") { for entry in removed { $0.field(entry.storeName, entry.count) } }
                root.field(replicasAway: (unshared + others.away).uniqued)
            })
    }

    /// - Parameter spared: the exchange that asks for this, which may be the user's own.
    private func purgeHere(_ order: PurgeOrder, sparing spared: ObjectIdentifier?) async -> PurgeOutcome {
        var outcome = PurgeOutcome()
        for name in order.names { await purge(name, sparing: spared, &outcome) }
        let counts = Self.text(of: removedCounts(of: outcome))
        let failed = outcome.failed.joined(separator: ", ")
        // The audit log records who purged whom; the node's own log does not name the user again.
        audit.record(
            .operator, actor: order.actor, subject: "user \(order.user)",
            detail: "purge: \(counts)" + (failed.isEmpty ? "" : "; failed: \(failed)"))
        if failed.isEmpty { log.info("a user was purged by \(order.actor): \(counts)") }
        return outcome
    }

    /// In the order of the stores.
    private func removedCounts(of outcome: PurgeOutcome) -> [(storeName: String, count: Int)] {
        let names = (api.registry.current.personalData.map(\.storeName) + outcome.removed.keys.sorted()).uniqued
        return names.compactMap { name in outcome.removed[name].map { (name, $0) } }
    }

    private static func text(of removed: [(storeName: String, count: Int)]) -> String {
        removed.map { "\($0.count) \($0.storeName)" }.joined(separator: ", ")
    }

    /// Stores ignore the letter case of a name, but two tokens may differ only in that. Their subjects tell them apart.
    ///
    /// - Throws: 409 if the name fits several, and none exactly.
    private func unambiguous(_ name: String) throws(APIError) -> [String] {
        let tokens = access.tokenNames.filter { $0.lowercased() == name.lowercased() }.map { UserIdentity(staticToken: $0) }
        let holders = tokens + [access.users.user(named: name)?.identity].compactMap(\.self)
        let spellings = Set(holders.map(\.username))
        guard spellings.count > 1 else {
            // SQLite knows the letter case only of ASCII, and a login's name may have other letters.
            let seen = access.names.entries(of: name).map(\.name).filter { $0.lowercased() == name.lowercased() }
            return ([name] + seen.filter { !$0.allSatisfy(\.isASCII) }).uniqued
        }
        guard spellings.contains(name) else {
            throw APIError(
                409, code: "ambiguous_user", parameter: "user",
                "\(name) could be \(spellings.sorted().joined(separator: " or ")): use that spelling")
        }
        return holders.filter { $0.username == name }.map(\.subject)
    }

    /// A request stores its response and its records when it ends. So the user's requests end first, and none begins until all is deleted.
    private func purge(_ user: String, sparing spared: ObjectIdentifier?, _ outcome: inout PurgeOutcome) async {
        let stores = api.registry.current.personalData
        let sources = stores.filter(\.isSourceOfRequests)
        let suspension = UserSuspension(of: user, knownAs: access.names.entries(of: user), node, sparing: spared)
        defer { suspension.lift() }
        for store in sources {
            // The second pass reports a failure.
            outcome.removed[store.storeName, default: 0] += (try? await store.purge(user: user)) ?? 0
        }
        if await !suspension.awaitEndOfRequests() {
            log.error("a purge is incomplete, because requests of its user have not ended")
            outcome.failed.append("requests in flight")
        }
        // A request may have made a batch meanwhile, which would store its response when it ends.
        for store in sources + stores.filter({ !$0.isSourceOfRequests }) {
            do {
                let count = try await store.purge(user: user)
                outcome.removed[store.storeName, default: 0] += count
            } catch {
                log.error("\(store.storeName) could not be purged: \(error)")
                let mustWait = (error as? StorageError)?.code == .busy
                outcome.failed.append(
                    store.storeName + (mustWait ? " (the purge must wait for a program that reads the database)" : ""))
            }
        }
    }
}
