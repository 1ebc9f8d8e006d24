import APITypes
import Base
import CLinux
import Configuration
import Gossip
import OperatingSystem
import Routing
import Storage
import Transport

/// This node as one of its site's replicas: it asks the others, and shares its changes with them. docs/internals/replicas.md has the design.
package final class Replicas: Sendable {
    static let summary = ReplicaQuestion<Bool, RecordSummary>("summary")
    static let buckets = ReplicaQuestion<RecordSync.BucketRequest, RecordLog.Page>("buckets", timeoutSeconds: 20)
    static let merge = ReplicaQuestion<[ReplicatedRecord], Bool>("merge", timeoutSeconds: 5)

    let me: NodeID
    package let members = Locked(ReplicaMembers())
    let registry = Snapshot(ReplicaRegistry())
    let sync: RecordSync
    private let proofs: ReplicaProofs
    let link: ReplicaLink
    let claims = ReplicaClaims()
    private let worker: Worker
    /// Ends when the stores agree with the log. Its value is the log's head then: other replicas fetch what is older.
    private let startup = Locked<Task<Int64, Never>?>(nil)
    package let visits: ReplicaVisits
    /// Raised when this node is about to stop.
    package let isLeaving = Flag()

    package init(_ proofs: ReplicaProofs, _ records: RecordLog, _ meshState: MeshState, worker: Worker, log: Logger) {
        me = meshState.me
        sync = RecordSync(records, log: log)
        self.proofs = proofs
        link = ReplicaLink(proofs, meshState)
        visits = ReplicaVisits(meshState, log: log)
        self.worker = worker
    }

    package var records: RecordLog { sync.records }

    /// Serves the other replicas on the mesh port.
    package var port: any HTTPHandler { ReplicaPort(replicas: self, proofs: proofs) }

    /// Call this once, before the mesh port opens.
    func start(with capabilities: ReplicaRegistry, readiness: Readiness) {
        var complete = capabilities
        complete.answer(Self.summary) { [records] _, _ in await records.summary }
        complete.answer(Self.buckets) { [records] request, _ in
            try? await records.records(in: request.buckets, after: request.after)
        }
        complete.answer(Self.merge) { [sync] changes, _ in await sync.merge(changes) }
        complete.answer(ReplicaVisits.status) { _, _ in await self.visits.status(of: self) }
        complete.answer(ReplicaClaims.question) { [claims, me] name, node in claims.yields(name, to: node, at: me) }
        registry.replace(with: complete)
        let task = Task.detached { [self] in
            let remembered = (try? await records.members()) ?? [:]
            members.withLock { members in
                for (node, seenAt) in remembered { members.remember(NodeID(site: me.site, node: node), seenAt: seenAt) }
            }
            await sync.start(with: capabilities.stores)
            await sync.applyChanges()
            return await records.head
        }
        startup.withLock { $0 = task }
        Task.detached { await self.visits.run(for: self, readiness: readiness) }
    }

    @discardableResult
    func awaitStores() async -> Int64 { await startup.withLock { $0 }?.value ?? 0 }

    // MARK: Asking

    func call<Request, Answer>(_ node: NodeID, _ question: ReplicaQuestion<Request, Answer>, _ request: Request) async
        -> Result<Answer, ReplicaLink.Failure>
    {
        let body = JSONCoding.encode(request) ?? []
        let result = await worker.run { context in
            await self.link.send(question.name, body, to: node, timeoutSeconds: question.timeoutSeconds, by: context)
        }
        return result.flatMap { JSONCoding.decode(Answer.self, $0).map { .success($0) } ?? .failure(.unanswered) }
    }

    /// Returns nil if the replica does not answer.
    package func ask<Request, Answer>(_ node: NodeID, _ question: ReplicaQuestion<Request, Answer>, _ request: Request) async
        -> Answer?
    {
        try? await call(node, question, request).get()
    }

    package func askAll<Request, Answer>(_ question: ReplicaQuestion<Request, Answer>, _ request: Request) async
        -> ReplicaAnswers<Answer>
    {
        await atEachReplica { await self.ask($0, question, request) }
    }

    /// Runs `body` for all present replicas at once, off the event loops. One for which it returns nil counts as away.
    package func atEachReplica<Answer: Sendable>(_ body: @escaping @Sendable (NodeID) async -> Answer?) async
        -> ReplicaAnswers<Answer>
    {
        let known = members.withLock { $0.byNode }.sorted { $0.key < $1.key }
        let calls = known.map { node, member in (node, member.isPresent ? Task.detached { await body(node) } : nil) }
        var result = ReplicaAnswers<Answer>()
        for (node, call) in calls {
            if let answer = await call?.value {
                result.answers.append((node, answer))
            } else {
                result.away.append("\(node)")
            }
        }
        return result
    }

    /// Passes a client's request on to the handler of that name in another replica's `passedRequests`, and sends the client its response.
    ///
    /// - Parameters:
    ///   - body: nil if it has yet to be read.
    ///   - timeout: between two parts of the body, in nanoseconds.
    package func pass(
        _ exchange: HTTPExchange, body: [UInt8]? = nil, as name: String, fields: [(StaticString, String)], to node: NodeID,
        timeout: UInt64
    ) async {
        do throws(ReplicaLink.Failure) {
            let response = try await link.pass(exchange, body: body, as: name, fields: fields, to: node, timeout: timeout)
            await exchange.respond(status: response.status, contentType: "application/json", body: response.body)
        } catch {
            await exchange.refuse(502, "replica_unreachable", "the request could not be passed on to \(node)")
        }
    }

    // MARK: Changes

    /// Returns once this node's changes so far hold at all replicas that it can reach.
    ///
    /// - Returns: the others.
    package func shareChanges() async -> [String] {
        await sync.applyChanges()
        return await atEachReplica { await self.push(to: $0) ? true : nil }.away
    }

    /// Shares this node's changes, and then fetches those of all replicas that it can reach.
    package func exchangeChanges() async {
        _ = await shareChanges()
        _ = await atEachReplica { await self.sync.pull(from: self.peer($0)) }
    }

    func push(to node: NodeID) async -> Bool {
        let start = await awaitStores()
        let pushed = members.withLock { $0.byNode[node]?.pushed } ?? start
        guard let end = await sync.push(to: peer(node), after: pushed) else { return false }
        members.withLock { $0.onPushed(to: node, upTo: end) }
        return true
    }

    func peer(_ node: NodeID) -> RecordSync.Peer {
        RecordSync.Peer(
            summary: { await self.ask(node, Self.summary, true) }, records: { await self.ask(node, Self.buckets, $0) },
            merge: { await self.ask(node, Self.merge, $0) })
    }
}

/// A node that is no replica has nobody to tell or to ask.
extension NodeAPI {
    /// The replicas that have stopped answering, as `site/node`.
    package var replicasAway: [String] { replicas?.members.withLock { $0.away }.map { "\($0)" } ?? [] }

    /// See `Replicas.shareChanges`.
    @discardableResult
    package func shareChanges() async -> [String] { await replicas?.shareChanges() ?? [] }

    package func askReplicas<Request, Answer>(_ question: ReplicaQuestion<Request, Answer>, _ request: Request) async
        -> ReplicaAnswers<Answer>
    {
        await replicas?.askAll(question, request) ?? ReplicaAnswers()
    }

    /// Fetches what the other replicas have and this one lacks, because a client has presented an unknown secret.
    package func catchUp() async {
        if let replicas { await replicas.visits.visitOutOfTurn(for: replicas) }
    }
}
