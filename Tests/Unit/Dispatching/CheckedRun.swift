@testable import Dispatching
@testable import Selection
@testable import Simulation

/// Plays one history in the world of the studies, and checks the rules after each event.
struct CheckedRun {
    /// Faults that are planted, to show that the search finds them.
    enum Plant {
        case staysAtHome
        case ignoresMetrics
    }

    private static let gossipSeconds = 10.0
    /// Another client's queue takes two polls to show, and a report to reach the entry node.
    private static let outsideLoadDelay = 3.0

    private var world: StudyWorld
    private var waitRules: [WaitRules]
    private(set) var rule: IdlingRule

    var waitBreaches: [String] { waitRules.flatMap(\.breaches) }

    init(seed: UInt64, users: RandomUsers = RandomUsers(), with plant: Plant? = nil) {
        let history = RandomHistory(seed: seed)
        var inputs = history.inputs(for: users, seed: seed)
        if plant == .ignoresMetrics { inputs.serversHaveMetrics = false }
        world = StudyWorld(inputs, .best, view: Self.gossipSeconds, seed: seed)
        if plant == .staysAtHome { world.policy = .home }
        waitRules = world.sites.map { _ in WaitRules(maxPassing: 100 + 10 * history.clients) }
        rule = IdlingRule(serverCount: world.servers.count)
        while world.now < RandomHistory.seconds, advance() {}
    }

    private mutating func advance() -> Bool {
        let busy = world.servers.indices.filter(isBusy)
        world.notes = []
        guard world.advance() else { return false }
        for server in busy { rule.noteBusy(server, at: world.now) }
        for note in world.notes ?? [] {
            switch note {
            case .queued(let site, let ticket, let request): waitRules[site].didQueue(request, as: ticket)
            case .sent(let site, let ticket): waitRules[site].didSend(ticket, now: world.now)
            case .left(let site, let ticket): waitRules[site].didLeave(ticket)
            case .dispatched(let site): waitRules[site].checkRoom(at: world.sites[site].dispatcher, now: world.now)
            case .began(let request, let server): checkWait(of: request, at: server)
            }
        }
        return true
    }

    private func isBusy(_ index: Int) -> Bool {
        let server = world.servers[index]
        return server.runningCount > 0 || server.isDown || server.stalledUntil > world.now || world.isSilent(server.site)
    }

    private mutating func checkWait(of request: Int, at index: Int) {
        let (progress, server, now) = (world.requestProgress[request], world.servers[index], world.now)
        if !server.outsideLoad.isEmpty, progress.sentAt < server.outsideLoad.lowerBound + Self.outsideLoadDelay { return }
        // A request cannot be recalled from a server that stalls, so its wait counts from the end of that.
        let since =
            max(progress.sentAt, server.stalledUntil) + WaitRules.cacheWaitSeconds(tokens: Int(progress.cachedTokens))
        let tokens = world.inputs.requests[request].input
        let readingSeconds = world.servers.map { $0.server.readingSeconds(tokens: tokens, now: now) }
        rule.check(waitFrom: since, to: now, readingSeconds: readingSeconds)
    }
}
