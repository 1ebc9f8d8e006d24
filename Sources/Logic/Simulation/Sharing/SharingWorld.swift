import Gossip
import Scaling

/// The sites of a study with shared jobs. Every site offers every model, and a server has a slot for every request.
///
/// A request runs at home if its model is loaded there, else at any site that has it. Otherwise it waits for a site that is loading it, or asks
/// the sites in the order in which real nodes would.
struct SharingWorld {
    private struct RunningJob {
        let id: Int
        let name: String
        let startsAt: Double
        var host: SimulatedHost
    }

    private struct Site {
        var planner: Planner
        var tenants: SimulatedTenants
        var jobs: [RunningJob] = []
        var arrivals: [Scaling.Arrivals]
        /// For each model: when the last request ends at each of its servers.
        var busyUntil: [[String: Double]]
    }

    private let study: SharingStudy
    private var random: SeededGenerator
    private var sites: [Site] = []
    private var waiting: [SharingStudy.Request] = []
    private var outcome = SharingStudy.Outcome()
    private var now = -ScalingStudy.warmUpSeconds
    private var submissions = 0

    /// The planners' clock at the beginning of the measurement.
    private static let epoch = 86_400.0 * 20_000
    private static let stopSeconds = 2.0
    /// The last requests are waited for this long.
    private static let overtimeSeconds = 86_400.0

    private var clock: Double { Self.epoch + now }
    private var isMeasuring: Bool { now > 0 && now <= study.federation.hours * 3600 }

    init(_ study: SharingStudy, seed: UInt64) {
        self.study = study
        random = SeededGenerator(seed: mix64(seed))
        let models = 0..<study.federation.models
        for declared in study.federation.sites {
            var settings = Planner.Settings()
            settings.servers.max = declared.maxServers
            let tenants = models.map {
                SimulatedTenants.settings(gpus: study.gpus(of: $0), loadSeconds: declared.loadSeconds.upperBound)
            }
            sites.append(
                Site(
                    planner: Planner(settings, Planner.Memory(prefix: "j"), now: clock),
                    tenants: SimulatedTenants(tenants, gpus: study.gpusPerJob, memories: nil, now: clock),
                    arrivals: models.map { _ in Scaling.Arrivals() }, busyUntil: models.map { _ in [:] }))
        }
    }

    mutating func run(_ requests: [SharingStudy.Request]) -> SharingStudy.Outcome {
        var arriving = requests[...]
        let end = study.federation.hours * 3600
        while now < end || !waiting.isEmpty && now < end + Self.overtimeSeconds {
            now += SharingStudy.tickSeconds
            let arrived = arriving.prefix { $0.at <= now }
            arriving = arriving.dropFirst(arrived.count)
            waiting += arrived.filter { !begin($0, at: $0.at) }
            for request in waiting { ask(for: request) }
            for index in sites.indices { step(site: index) }
            waiting = waiting.filter { !begin($0, at: now) }
        }
        outcome.waits += waiting.map { Float(now - $0.at) }
        return outcome
    }

    // MARK: Requests

    private mutating func begin(_ request: SharingStudy.Request, at time: Double) -> Bool {
        for index in [request.site] + sites.indices {
            guard let server = sites[index].tenants.openServers(of: request.model).first else { continue }
            let end = max(sites[index].busyUntil[request.model][server] ?? time, time + request.seconds)
            sites[index].busyUntil[request.model][server] = end
            sites[index].arrivals[request.model].add(index == request.site ? .own : .guest)
            if request.at >= 0, time > request.at { outcome.waits.append(Float(time - request.at)) }
            return true
        }
        return false
    }

    /// A site that is loading the model comes first, then the start that costs the least waiting, to the minute, then a hash.
    private mutating func ask(for request: SharingStudy.Request) {
        func rank(_ index: Int) -> (Int, Int, UInt64) {
            let planner = sites[index].tenants.planners[request.model]
            let isComing = planner.status(now: clock).state <= .queued
            let seconds = (planner.startSeconds ?? 0) + planner.displacedSeconds
            return (isComing ? 0 : 1, Int(seconds / 60), mix64(UInt64(request.model << 8 | index)))
        }
        for index in sites.indices.sorted(by: { rank($0) < rank($1) }) {
            let answer = sites[index].tenants.planners[request.model].onRequest(
                by: index == request.site ? .own : .guest, now: clock)
            if case .starting = answer { return }
        }
    }

    // MARK: Sites

    private mutating func step(site index: Int) {
        var site = sites[index]
        let declared = study.federation.sites[index]
        var hosts: [String: SimulatedHost] = [:]
        for position in site.jobs.indices where now >= site.jobs[position].startsAt {
            let name = site.jobs[position].name
            let loads = site.jobs[position].host.loads
            let orders = site.tenants.placement.orders[name]?.servers
            site.jobs[position].host.carryOut(orders, stopSeconds: Self.stopSeconds, now: now) { _ in
                random.within(declared.loadSeconds)
            }
            hosts[name] = site.jobs[position].host
            guard isMeasuring else { continue }
            outcome.loads += site.jobs[position].host.loads - loads
            outcome.nodeHours += SharingStudy.tickSeconds / 3600
        }
        site.busyUntil = site.busyUntil.map { $0.filter { $0.value > now } }
        _ = site.tenants.step(jobs: site.planner, hosts: hosts, hostTime: now, now: clock) { [site] model in
            var situation = Planner.Situation()
            situation.busy = Set(site.busyUntil[model].keys)
            situation.load.running = situation.busy.count
            situation.load.arrivals = site.arrivals[model]
            return situation
        }
        site.arrivals = site.arrivals.map { _ in Scaling.Arrivals() }
        followPlanner(of: &site, declared, reporting: Set(hosts.keys))
        sites[index] = site
    }

    private mutating func followPlanner(of site: inout Site, _ declared: ScalingStudy.Site, reporting: Set<String>) {
        let reports = site.jobs.map { job in
            guard now >= job.startsAt else { return JobReport(id: "\(job.id)", name: job.name, state: .queued(.ordinary)) }
            let run = JobReport.Run(number: 1, usedSeconds: now - job.startsAt, secondsLeft: nil)
            return JobReport(id: "\(job.id)", name: job.name, state: .running, run: run)
        }
        var situation = Planner.Situation()
        situation.reporting = reporting
        situation.share(site.tenants.placement.demand, ready: reporting)
        let directives =
            site.planner.onListing(reports, beganAt: clock, now: clock) + site.planner.onTick(situation, now: clock)
        for directive in directives {
            switch directive {
            case .submit(let job):
                submissions += 1
                let host = SimulatedHost(commands: Dictionary(uniqueKeysWithValues: site.tenants.names.map { ($0, "") }))
                site.jobs.append(
                    RunningJob(
                        id: submissions, name: job.name, startsAt: now + random.within(declared.queueSeconds), host: host))
                _ = site.planner.onSubmitted(job.name, .success("\(submissions)"), now: clock)
            case .cancel(let job):
                site.jobs.removeAll { $0.name == job.name }
                site.planner.onCancelled(job.name, now: clock)
            case .report: break
            }
        }
    }
}
