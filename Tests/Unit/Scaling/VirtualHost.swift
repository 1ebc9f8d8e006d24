@testable import Scaling

/// One running shared job and its models. A step is one second.
struct VirtualHost {
    struct Start {
        let order: ServerOrder
        let at: Double
    }

    var faultyGPUs: Set<Int> = []
    var brokenModels: Set<String> = []
    /// By model; 10 for the others.
    var loadSeconds: [String: Double] = [:]
    /// The models whose users keep asking.
    var asked: Set<String> = []
    var inventory: JobInventory
    private(set) var placement: Placement
    private(set) var planners: [String: Planner] = [:]
    private(set) var starts: [Start] = []
    private var cluster = VirtualCluster(min: 1, max: 1)

    var now: Double { cluster.now }
    var leftOut: [Int] { placement.faultyGPUs.values.first ?? [] }
    var isReplaced: Bool { !placement.demand.defects.isEmpty }

    init(gpus: Int = 4, _ sizes: [String: Double]) {
        placement = Placement(gpus: gpus)
        inventory = JobInventory(commands: sizes.mapValues { _ in "" })
        cluster.walltimeSeconds = 86_400
        cluster.run(200)
        for (model, size) in sizes {
            var settings = Planner.Settings()
            settings.tenancy = Planner.Tenancy(sharedJob: "shared", need: GPUNeed(gpus: size), command: nil)
            planners[model] = Planner(settings, Planner.Memory(prefix: "\(model)-"), now: now)
        }
    }

    func gpus(of model: String) -> [[Int]] { starts.filter { $0.order.model == model }.map(\.order.gpus) }
    func isServed(_ model: String) -> Bool { planners[model]?.servingCount ?? 0 > 0 }
    func status(of model: String) -> Planner.Status? { planners[model]?.status(now: now) }

    /// Asks for a model until it answers.
    ///
    /// - Returns: the seconds that this has taken; nil if the patience was not enough.
    @discardableResult
    mutating func ask(_ model: String, patienceSeconds: Int = 60) -> Int? {
        asked.insert(model)
        defer { asked.remove(model) }
        return (1...patienceSeconds).first { _ in
            step()
            return isServed(model)
        }
    }

    mutating func run(_ seconds: Int) { for _ in 0..<seconds { step() } }

    /// Makes the node believe that the job has run for longer, until listings correct that.
    mutating func overestimateJob(by seconds: Double) { cluster.planner.memory.jobs[0].run?.clock.listedAt -= seconds }

    /// Neither the job nor the scheduler is heard from. Afterwards the job reports again.
    mutating func loseTouch(for seconds: Int) {
        cluster.isSchedulerUp = false
        cluster.areJobsSilent = true
        run(seconds)
        cluster.areJobsSilent = false
    }

    /// The job says that it ends, and its servers end, before any listing shows why.
    mutating func signalJob() {
        cluster.planner.memory.jobs[0].run?.activity = .ending
        for server in inventory.servers { inventory.ended[server.name] = "signal 15" }
    }

    private mutating func step() {
        cluster.step()
        let now = now
        let job = cluster.planner.memory.jobs[0].name
        follow(placement.orders[job]?.servers ?? [])
        let models = planners.keys.sorted()
        for model in models { tick(model) }
        let claims = models.compactMap { planners[$0]?.claim(of: $0, on: "shared", now: now) }
        let grants = placement.plan(claims, jobs: cluster.planner, inventories: [job: inventory], now: now)
        for (model, grant) in zip(models, grants) { _ = planners[model]?.onGrant(grant, from: "shared", now: now) }
    }

    private mutating func follow(_ orders: [ServerOrder]) {
        for order in orders where !starts.contains(where: { $0.order == order }) {
            starts.append(Start(order: order, at: now))
            let fails = brokenModels.contains(order.model) || !faultyGPUs.isDisjoint(with: order.gpus)
            if fails { inventory.ended[order.name] = "exit code 1" }
        }
        inventory.servers = orders.filter { inventory.ended[$0.name] == nil }
    }

    private mutating func tick(_ model: String) {
        let now = now
        let running = starts.filter { $0.order.model == model && inventory.servers.contains($0.order) }
        var situation = Planner.Situation()
        situation.reporting = Set(running.map(\.order.name))
        situation.answering = Set(running.filter { now >= $0.at + loadSeconds[model, default: 10] }.map(\.order.name))
        if asked.contains(model), isServed(model) {
            situation.load.running = 1
            situation.load.arrivals.add(.own)
        } else if asked.contains(model) {
            _ = planners[model]?.onRequest(by: .own, now: now)
        }
        _ = planners[model]?.onTick(situation, now: now)
    }
}
