import API
import Base
import Gossip
import LocalModels
import NodeCore
import OperatingSystem
import Scaling

/// Shares this node's jobs with the site's other replicas, and finds out which of them owns each. docs/internals/replicas.md has the design.
final class JobReplication: Sendable {
    private struct Received {
        var news: JobNews
        let at: Double

        /// How far this node's clock is ahead of the sender's.
        var clockOffset: Double { at - news.sentAt }
    }

    private struct GroupState {
        var custody: Custody
        /// The outline of the record at its latest revision, and the time of that.
        var revised: (outline: [String], at: Double) = ([], 0)
        /// Since when a job has called another replica, and not this one.
        var unreachedSince: Double?
    }

    private struct State {
        var received: [NodeID: Received] = [:]
        /// By model: the arrivals at other replicas that no planner has counted yet.
        var arrivals: [String: Arrivals] = [:]
        var groups: [String: GroupState] = [:]
        var hasExchanged = false
    }

    static let news = ReplicaQuestion<JobNews, JobNews>("jobs", timeoutSeconds: 1.5)
    static let order = ReplicaQuestion<JobOrder, Bool>("jobOrder")

    private static let interval = Duration.milliseconds(500)
    /// A replica that has been silent for so long no longer counts, and another takes over its jobs.
    private static let silenceSeconds = 5.0
    /// Hours and times of use change all the time, and are shared at this interval.
    private static let revisionSeconds = 10.0
    /// The jobs move to another replica once one of them has called that, and not this one, for so long.
    private static let unreachedSeconds = 10.0

    let replicas: Replicas
    private let me: NodeID
    private let models: @Sendable () -> [JobModel]
    private let contact: @Sendable () -> NodeContact
    private let wake: @Sendable () -> Void
    private let log: Logger
    private let state = Locked(State())

    init(
        _ replicas: Replicas, _ environment: NodeEnvironment, models: @escaping @Sendable () -> [JobModel],
        contact: @escaping @Sendable () -> NodeContact, wake: @escaping @Sendable () -> Void
    ) {
        self.replicas = replicas
        me = environment.me
        log = environment.log
        self.models = models
        self.contact = contact
        self.wake = wake
    }

    func register(in registry: inout ReplicaRegistry) {
        registry.answer(Self.news) { news, peer in
            self.receive(news, from: peer)
            return self.news(self.commonNews(takingArrivals: false), for: peer)
        }
        registry.answer(Self.order) { order, _ in
            self.models().first { $0.id == order.model }?.carryOut(order)
            return true
        }
    }

    // MARK: Telling

    /// Runs until the process exits.
    func run() async {
        while !replicas.visits.hasCaughtUp { try? await Task.sleep(for: .milliseconds(20)) }
        while true {
            await exchange()
            if !state.withLock({ Swift.exchange(&$0.hasExchanged, with: true) }) { wake() }
            try? await Task.sleep(for: Self.interval)
        }
    }

    /// Returns once the replicas that this one reaches know its records as they are now.
    func exchange() async {
        let common = commonNews(takingArrivals: true)
        _ = await replicas.atEachReplica { [self] peer in
            guard let answer = await replicas.ask(peer, Self.news, news(common, for: peer)) else { return false }
            receive(answer, from: peer)
            return true
        }
    }

    /// All but the records.
    private func commonNews(takingArrivals: Bool) -> JobNews {
        let (now, contact) = (JobClock.now, contact())
        var news = JobNews(sentAt: now, uri: contact.uri, issuer: contact.issuer)
        for group in JobGroup.all(among: models()) {
            guard let custody = revisedCustody(of: group, now: now) else { continue }
            let heard = group.heardJobs(since: now - Thresholds.reportTimeoutSeconds)
            news.groups[group.id] = JobNews.Group(custody: custody, heard: heard)
            for model in group.members {
                news.models[model.id] = model.state.withLock { Self.news(of: &$0, contact, takingArrivals: takingArrivals) }
            }
        }
        return news
    }

    private static func news(of state: inout JobModel.State, _ contact: NodeContact, takingArrivals: Bool) -> JobNews.Model {
        var load = state.replicas.ownLoad
        if takingArrivals { state.replicas.ownLoad.arrivals = Arrivals() } else { load.arrivals = Arrivals() }
        return JobNews.Model(
            route: state.backend.map(contact.route), load: load, busy: Set(state.servers.keys.filter(state.isBusyHere)),
            handover: state.replicas.handover.isEmpty ? nil : state.sharedRecord)
    }

    /// Nil if this node has left the group to the others.
    private func revisedCustody(of group: JobGroup, now: Double) -> Custody? {
        let outline = group.outline
        return state.withLock { state in
            guard var known = state.groups[group.id] ?? initialState(of: group) else { return nil }
            if known.custody.isOwner, outline != known.revised.outline || now - known.revised.at >= Self.revisionSeconds {
                known.custody.revise()
                known.revised = (outline, now)
            }
            state.groups[group.id] = known
            return known.custody
        }
    }

    private func initialState(of group: JobGroup) -> GroupState? {
        let version = group.storedVersion(at: me.node)
        guard group.isConfigured || version != Custody.Version() else { return nil }
        return GroupState(custody: Custody(node: me.node, version: version))
    }

    private func news(_ common: JobNews, for peer: NodeID) -> JobNews {
        let theirs = state.withLock { $0.received[peer]?.news.groups } ?? [:]
        var news = common
        for group in JobGroup.all(among: models()) {
            guard let own = common.groups[group.id], let other = theirs[group.id],
                other.custody.version < own.custody.version
            else { continue }
            news.groups[group.id]?.records = group.records
        }
        return news
    }

    // MARK: Hearing

    private func receive(_ news: JobNews, from peer: NodeID) {
        let needsDriver = state.withLock { state in
            let earlier = state.received[peer]?.news
            // A call and an answer may overtake each other.
            if let earlier, (0..<Self.silenceSeconds).contains(earlier.sentAt - news.sentAt) { return false }
            state.received[peer] = Received(news: news, at: JobClock.now)
            return news.groups.contains { $0.value.custody != earlier?.groups[$0.key]?.custody }
        }
        let known = Set(models().map(\.id))
        state.withLock { state in
            for (id, model) in news.models where known.contains(id) {
                state.arrivals[id, default: Arrivals()].add(model.load.arrivals)
            }
        }
        if needsDriver { wake() }
    }

    /// Applies what the others have said, and gives each model its role. Call this from the driver, before the planners' ticks.
    ///
    /// - Parameter isImpaired: whether this node could submit no job for a model now.
    func assignRoles(_ models: [JobModel], isImpaired: (JobModel) -> Bool, now: Double) {
        let members = replicas.members.withLock { $0.byNode }
        let (known, arrivals, hasExchanged) = state.withLock { state in
            state.received = state.received.filter { members[$0.key] != nil }
            let received = state.received.sorted { $0.key < $1.key }.map(\.value)
            return (received, Swift.exchange(&state.arrivals, with: [:]), state.hasExchanged)
        }
        let fresh = known.filter { now - $0.at < Self.silenceSeconds }
        for group in JobGroup.all(among: models) {
            let isLeaving = replicas.isLeaving.isRaised || !group.isConfigured
            let fitness: Custody.Fitness = isLeaving ? .leaving : isImpaired(group.leader) ? .impaired : .fit
            decide(group, fitness, among: fresh, mayOwn: hasExchanged, now: now)
            for model in group.members {
                model.state.withLock { Self.apply(fresh, arrivals: arrivals[model.id], of: model.id, to: &$0) }
                let contacts = contactsJSON(of: model.id)
                model.state.withLock { $0.replicas.contactsJSON = contacts }
            }
        }
    }

    private func decide(_ group: JobGroup, _ fitness: Custody.Fitness, among fresh: [Received], mayOwn: Bool, now: Double) {
        let others = fresh.compactMap { received in received.news.groups[group.id].map { (group: $0, from: received) } }
        let unheard = Set(others.flatMap(\.group.heard)).subtracting(
            group.heardJobs(since: now - Thresholds.reportTimeoutSeconds))
        // The news must never have a version without its record, so both change under one lock.
        state.withLock { state in
            guard var known = state.groups[group.id] ?? initialState(of: group) else { return }
            let wasOwner = known.custody.isOwner
            for (other, received) in others {
                guard let records = other.records, other.custody.version > known.custody.version else { continue }
                group.follow(records, offset: received.clockOffset)
                known.custody.follow(other.custody.version)
            }
            known.unreachedSince = unheard.isEmpty ? nil : known.unreachedSince ?? now
            let isUnreached = now - (known.unreachedSince ?? now) >= Self.unreachedSeconds
            known.custody.fitness = min(fitness, isUnreached ? .impaired : .fit)
            if mayOwn { known.custody.decide(among: others.map(\.group.custody)) }
            let hasOtherOwner = others.contains(where: \.group.custody.isOwner)
            group.apply(known.custody, hasOtherOwner: hasOtherOwner, now: now)
            if known.custody.isOwner != wasOwner {
                log.info("this replica \(wasOwner ? "no longer owns" : "owns") the jobs: model=\(group.id)")
            }
            let isHandedOver = hasOtherOwner && !known.custody.isOwner && !group.isConfigured
            if isHandedOver { group.forget() }
            state.groups[group.id] = isHandedOver ? nil : known
        }
    }

    private static func apply(_ fresh: [Received], arrivals: Arrivals?, of id: String, to state: inout JobModel.State) {
        state.replicas.othersLoad = RequestLoad()
        state.replicas.busyElsewhere = []
        for received in fresh {
            guard let model = received.news.models[id] else { continue }
            state.replicas.othersLoad.add(model.load)
            state.replicas.busyElsewhere.formUnion(model.busy)
            if let handover = model.handover, !state.replicas.isFollower {
                state.adoptJobs(of: handover.shifted(by: received.clockOffset))
            }
        }
        state.replicas.othersLoad.arrivals = arrivals ?? Arrivals()
    }

    /// A replica that is away is named too: it may be back when the job begins.
    func contactsJSON(of id: String) -> String {
        let known = state.withLock { $0.received }.sorted { $0.key < $1.key }
        return JSONWriter.text { writer in
            writer.array { list in
                for news in known.map(\.value.news) {
                    guard let route = news.models[id]?.route else { continue }
                    list.object { route.write(node: news.uri, issuer: news.issuer, to: &$0) }
                }
            }
        }
    }

    /// Whether a replica that could own a model's jobs has been heard lately.
    func hasFitReplica(for model: JobModel, now: Double) -> Bool {
        guard let id = model.groupID else { return false }
        return state.withLock { state in
            state.received.values.contains {
                now - $0.at < Self.silenceSeconds && $0.news.groups[id]?.custody.fitness == .fit
            }
        }
    }
}
