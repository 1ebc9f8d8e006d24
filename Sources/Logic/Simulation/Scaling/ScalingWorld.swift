import Gossip
import Scaling

/// One model's requests and servers in a scaling study, under one policy.
///
/// A request runs at home if a slot is free, else at the site with the most free slots, else it waits for the first that frees, however long.
struct ScalingWorld {
    private struct Server {
        let name: String
        let site: Int
        let startsAt: Double
        let readyAt: Double
        var running = 0
        /// Whether it is to take requests once it is ready.
        var isWanted = true
    }

    private struct Site {
        /// The indices of its servers that have not ended, and of those that take requests.
        var servers: [Int] = []
        var open: [Int] = []
        /// The requests at the servers that take requests, and those of them that are other sites' users'.
        var running = 0
        var guests = 0
        /// Its users' requests that wait, oldest first from `head`.
        var queue: [ScalingTraffic.Request] = []
        var head = 0
        /// Its users' requests that run, anywhere.
        var inFlight = 0
        var arrivals = Scaling.Arrivals()
        var rule: FirstRule?
        var planner: Planner?
        var reserve: OwnerReserve?
        var gauge = DemandGauge()
        var usedAt = -Double.infinity
        var random: SeededGenerator

        var waiting: Int { queue.count - head }
    }

    private struct Completion: Comparable {
        let at: Double
        let server: Int32
        let entry: Int32

        static func < (a: Completion, b: Completion) -> Bool { a.at < b.at }
    }

    /// What a node has published.
    private typealias Publication = (member: FederationPlan.Member, demands: [ModelDemand])

    private let study: ScalingStudy
    private let isRouted: Bool
    private var sites: [Site] = []
    private var servers: [Server] = []
    private var completions = Heap<Completion>()
    /// What the others know of each node, and what is on its way to them.
    private var known: [Publication] = []
    private var spreading: [Publication] = []
    private var outcome = ScalingOutcome()
    private var now = -ScalingStudy.warmUpSeconds
    /// The site that is cut off from the others now, and the one in maintenance; -1 for none.
    private var (isolated, drained) = (-1, -1)

    private static let tickSeconds = 5.0
    /// A node publishes at this interval, and the others hear of it one interval later.
    private static let gossipSeconds = 10.0
    /// The planners' clock at the beginning of the measurement: a midnight.
    private static let epoch = 86_400.0 * 20_000

    /// - Parameter rule: nil for the nodes' own planner.
    init(_ study: ScalingStudy, rule: FirstRule.Settings?, isRouted: Bool, seed: UInt64) {
        (self.study, self.isRouted) = (study, isRouted)
        for (index, declared) in study.sites.enumerated() {
            var site = Site(random: SeededGenerator(seed: mix64(seed ^ 0x51e) &+ UInt64(index)))
            if let rule {
                site.rule = FirstRule(rule, maxServers: declared.maxServers)
            } else {
                var settings = Planner.Settings()
                (settings.servers.max, settings.expectedSeconds) = (declared.maxServers, declared.loadSeconds.upperBound)
                site.planner = Planner(settings, Planner.Memory(prefix: "j"), now: Self.epoch + now)
                site.reserve = OwnerReserve(share: 0)
            }
            sites.append(site)
            known.append((FederationPlan.Member(site: declared.name, tiebreak: site.random.next()), []))
        }
        spreading = known
    }

    mutating func run(_ requests: [ScalingTraffic.Request]) -> ScalingOutcome {
        var next = 0
        // The last requests wait to their end too.
        while now < study.hours * 3600 || sites.contains(where: { $0.waiting > 0 }) && now < (study.hours + 24) * 3600 {
            let end = now + Self.tickSeconds
            while true {
                let arrivalAt = next < requests.count ? requests[next].at : .infinity
                if let first = completions.first, first.at <= min(arrivalAt, end) {
                    _ = completions.pop()
                    complete(first)
                } else if arrivalAt <= end {
                    arrive(requests[next])
                    next += 1
                } else {
                    break
                }
            }
            now = end
            tick()
        }
        for site in sites { outcome.waits += site.queue[site.head...].map { Float(now - $0.at) } }
        return outcome
    }

    // MARK: Requests

    private func reaches(_ entry: Int, _ site: Int) -> Bool {
        entry == site || isRouted && entry != isolated && site != isolated
    }

    private func freeSlots(at index: Int, for entry: Int) -> Int {
        let (slots, running) = (sites[index].open.count * study.slots, sites[index].running)
        guard slots > running, reaches(entry, index) else { return 0 }
        let isAdmitted =
            entry == index
            || sites[index].reserve?.admitsGuest(slots: slots, running: running, guests: sites[index].guests, now: now)
                ?? true
        return isAdmitted ? slots - running : 0
    }

    private func site(for entry: Int) -> Int? {
        if freeSlots(at: entry, for: entry) > 0 { return entry }
        var best: (index: Int?, free: Int) = (nil, 0)
        for index in sites.indices {
            if case let free = freeSlots(at: index, for: entry), free > best.free { best = (index, free) }
        }
        return best.index
    }

    private mutating func arrive(_ request: ScalingTraffic.Request) {
        let entry = request.site
        (now, sites[entry].usedAt) = (request.at, request.at)
        if request.at >= 0 { outcome.requests += 1 }
        if case let slots = sites[entry].open.count * study.slots, slots > 0 {
            sites[entry].reserve?.onOwnRequest(now: now)
            if sites[entry].running >= slots {
                let (position, guests) = (sites[entry].waiting + 1, sites[entry].guests)
                sites[entry].reserve?.onOwnerBlocked(
                    position: position, seconds: Double(position) * request.seconds / Double(slots), slots: slots,
                    guests: guests)
            }
        }
        if sites[entry].waiting == 0, let site = site(for: entry) { return begin(request, at: site) }
        sites[entry].queue.append(request)
    }

    private mutating func begin(_ request: ScalingTraffic.Request, at site: Int) {
        guard let server = sites[site].open.min(by: { servers[$0].running < servers[$1].running }) else { return }
        count(1, at: server, from: request.site)
        sites[site].arrivals.add(site == request.site ? .own : .guest)
        if request.at >= 0, now > request.at { outcome.waits.append(Float(now - request.at)) }
        completions.push(Completion(at: now + request.seconds, server: Int32(server), entry: Int32(request.site)))
    }

    private mutating func count(_ change: Int, at server: Int, from entry: Int) {
        let site = servers[server].site
        servers[server].running += change
        if sites[site].open.contains(server) { sites[site].running += change }
        sites[entry].inFlight += change
        if entry != site { sites[site].guests += change }
    }

    private mutating func complete(_ completion: Completion) {
        now = completion.at
        count(-1, at: Int(completion.server), from: Int(completion.entry))
        admitWaiting(at: servers[Int(completion.server)].site)
    }

    /// A site's own users come first, then the request that has waited longest.
    private mutating func admitWaiting(at site: Int) {
        while true {
            var chosen: (entry: Int?, at: Double) = (nil, .infinity)
            for entry in sites.indices where sites[entry].waiting > 0 && freeSlots(at: site, for: entry) > 0 {
                let at = entry == site ? -.infinity : sites[entry].queue[sites[entry].head].at
                if at < chosen.at { chosen = (entry, at) }
            }
            guard let entry = chosen.entry else { return }
            begin(sites[entry].queue[sites[entry].head], at: site)
            sites[entry].head += 1
            if sites[entry].waiting == 0 { (sites[entry].queue, sites[entry].head) = ([], 0) }
        }
    }

    // MARK: Servers

    private mutating func tick() {
        isolated = study.partition.flatMap { $0.contains(now) ? $0.site : nil } ?? -1
        drained = study.maintenance.flatMap { $0.contains(now) ? $0.site : nil } ?? -1
        let hasPlanners = sites.contains { $0.planner != nil }
        if hasPlanners { measureDemand() }
        for index in sites.indices {
            if sites[index].planner == nil { followRule(at: index) } else { followPlanner(at: index) }
            sites[index].arrivals = Scaling.Arrivals()
            guard !sites[index].servers.isEmpty || !sites[index].open.isEmpty else { continue }
            sites[index].open = sites[index].servers.filter { servers[$0].isWanted && now >= servers[$0].readyAt }
            sites[index].running = sites[index].open.reduce(0) { $0 + servers[$1].running }
            if now > 0, now <= study.hours * 3600 {
                outcome.nodeHours +=
                    Double(sites[index].servers.count { now > servers[$0].startsAt }) * Self.tickSeconds / 3600
            }
        }
        for index in sites.indices { admitWaiting(at: index) }
        guard hasPlanners, now.truncatingRemainder(dividingBy: Self.gossipSeconds) == 0 else { return }
        (known, spreading) = (spreading, sites.indices.map(publication))
    }

    private mutating func submit(_ name: String, at index: Int) -> Int {
        let startsAt = now + sites[index].random.within(study.sites[index].queueSeconds)
        let readyAt = startsAt + sites[index].random.within(study.sites[index].loadSeconds)
        sites[index].servers.append(servers.count)
        servers.append(Server(name: name, site: index, startsAt: startsAt, readyAt: readyAt))
        if now >= 0 { outcome.starts += 1 }
        return servers.count - 1
    }

    private mutating func followRule(at index: Int) {
        let (requests, slots) = (sites[index].running + sites[index].waiting, study.slots)
        let isUsed = requests > 0 || sites[index].arrivals != Scaling.Arrivals()
        let ruled = sites[index].rule?.onTick(
            requests: requests, isUsed: isUsed, slots: slots, seconds: Self.tickSeconds, now: now)
        let wanted = index == drained ? 0 : ruled ?? 0
        var live = sites[index].servers.count { servers[$0].isWanted }
        while live < wanted {
            _ = submit("", at: index)
            live += 1
        }
        if live > wanted, let last = sites[index].servers.last(where: { servers[$0].isWanted }) {
            servers[last].isWanted = false
        }
        if sites[index].servers.count > live || live > wanted {
            sites[index].servers = sites[index].servers.filter { servers[$0].isWanted || servers[$0].running > 0 }
        }
    }

    // MARK: The nodes' own planner

    private mutating func measureDemand() {
        for index in sites.indices {
            let reachable = sites.indices.reduce(0) { $0 + (reaches(index, $1) ? sites[$1].open.count * study.slots : 0) }
            let requests = sites[index].inFlight + sites[index].waiting
            sites[index].gauge.observe(requests: Double(requests), slots: reachable, seconds: Self.tickSeconds)
            guard sites[index].waiting > 0, reachable == 0 else { continue }
            // A request that finds no server waits for a start, or asks for one where it takes least.
            func order(_ other: Int) -> (Int, Double) {
                (sites[other].servers.isEmpty ? 1 : 0, sites[other].planner?.startSeconds ?? .infinity)
            }
            let able = sites.indices.filter { reaches(index, $0) && $0 != drained }
            guard let asked = able.min(by: { order($0) < order($1) }) else { continue }
            _ = sites[asked].planner?.onRequest(by: asked == index ? .own : .guest, now: Self.epoch + now)
        }
    }

    private func publication(of index: Int) -> Publication {
        var member = known[index].member
        guard let planner = sites[index].planner else { return (member, []) }
        (member.servers, member.isReporting) = (planner.report(now: Self.epoch + now), true)
        member.offer = StartOffer(sites: [StartOffer.any], seconds: planner.startSeconds ?? StartOffer.defaultSeconds)
        member.leavesAt = study.maintenance.flatMap {
            $0.site == index && now < $0.hours.upperBound * 3600 ? Self.epoch + $0.hours.lowerBound * 3600 : nil
        }
        guard now - sites[index].usedAt < 7200 else { return (member, []) }
        var demand = ModelDemand(id: "", sites: study.sites.map(\.name))
        sites[index].gauge.write(to: &demand)
        demand.usedAt = Self.epoch + sites[index].usedAt
        return (member, [demand])
    }

    private func situation(at index: Int) -> Planner.Situation {
        var (situation, state) = (Planner.Situation(), FederationState())
        for other in sites.indices where reaches(index, other) {
            let publication = other == index ? spreading[other] : known[other]
            state.demands += publication.demands.map { (publication.member.site, $0) }
            if other == index { state.me = state.members.count }
            if other == index || other != drained { state.members.append(publication.member) }
        }
        state.hasAbsentMembers = state.members.count < sites.count
        situation.federation = state
        situation.withdrawalReason = index == drained ? "it is in maintenance" : nil
        (situation.load.running, situation.load.waiting) = (
            sites[index].running, sites[index].open.isEmpty ? 0 : sites[index].waiting
        )
        (situation.load.arrivals, situation.load.slotsPerServer) = (sites[index].arrivals, study.slots)
        for server in sites[index].servers where now >= servers[server].readyAt {
            situation.answering.insert(servers[server].name)
            situation.reporting.insert(servers[server].name)
            if servers[server].running > 0 || servers[server].isWanted { situation.busy.insert(servers[server].name) }
        }
        return situation
    }

    private mutating func followPlanner(at index: Int) {
        let clock = Self.epoch + now
        // Most planners of seldom-used models have nothing to do.
        let isQuiet =
            sites[index].servers.isEmpty
            && known.allSatisfy { $0.member.leavesAt == nil && $0.demands.allSatisfy { $0.mean < 2 } }
        if isQuiet, sites[index].planner?.wantedServers(now: clock).count == 0, now.truncatingRemainder(dividingBy: 60) != 0
        {
            return
        }
        let situation = situation(at: index)
        guard var planner = sites[index].planner.take() else { return }
        var directives: [Planner.Directive] = []
        if planner.nextListingAt <= clock {
            // The scheduler gives no estimate of a start.
            let reports = sites[index].servers.map { server in
                let elapsed = now - servers[server].startsAt
                guard elapsed >= 0 else {
                    return JobReport(id: "\(server)", name: servers[server].name, state: .queued(.ordinary))
                }
                let run = JobReport.Run(number: 1, usedSeconds: elapsed, secondsLeft: nil)
                return JobReport(id: "\(server)", name: servers[server].name, state: .running, run: run)
            }
            directives = planner.onListing(reports, beganAt: clock, now: clock)
        }
        for directive in directives + planner.onTick(situation, now: clock) {
            switch directive {
            case .submit(let job): _ = planner.onSubmitted(job.name, .success("\(submit(job.name, at: index))"), now: clock)
            case .cancel(let job):
                sites[index].servers.removeAll { job.id == "\($0)" }
                planner.onCancelled(job.name, now: clock)
            case .report: break
            }
        }
        for server in sites[index].servers {
            servers[server].isWanted = planner.memory.jobs.last { $0.name == servers[server].name }?.acceptsRequests == true
        }
        sites[index].planner = planner
    }
}
