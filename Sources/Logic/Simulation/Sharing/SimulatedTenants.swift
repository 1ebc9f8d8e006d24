import Gossip
import Scaling

/// A stand-in for the program in a running shared job. Unlike that, it starts whatever it is ordered to, so that a wrong order shows.
struct SimulatedHost {
    struct Server {
        let order: ServerOrder
        /// Infinite if its load hangs.
        let readyAt: Double
        /// Whether it answers nothing any more, and has a request that never ends.
        var isFrozen = false
        var hasCrashedInLoad = false
        /// When its last process is gone, once it has been stopped or has crashed.
        var goneAt: Double?

        var hangs: Bool { readyAt == .infinity }
    }

    /// By model.
    private let commands: [String: String]
    private(set) var servers: [Server] = []
    private var ended: [String: String] = [:]
    private(set) var loads = 0

    init(commands: [String: String]) { self.commands = commands }

    /// - Parameter loadSeconds: draws the time that a model takes to load.
    mutating func carryOut(_ orders: [ServerOrder]?, stopSeconds: Double, now: Double, loadSeconds: (ServerOrder) -> Double)
    {
        for server in servers where now >= server.goneAt ?? .infinity { ended[server.order.name] = "exit code 1" }
        servers.removeAll { now >= $0.goneAt ?? .infinity }
        guard let orders else { return }
        ended = ended.filter { name, _ in orders.contains { $0.name == name } }
        for index in servers.indices where !orders.contains(servers[index].order) { stop(index, at: now + stopSeconds) }
        for order in orders where ended[order.name] == nil && !servers.contains(where: { $0.order == order }) {
            servers.append(Server(order: order, readyAt: now + loadSeconds(order)))
            loads += 1
        }
    }

    private mutating func stop(_ index: Int, at time: Double) { servers[index].goneAt = servers[index].goneAt ?? time }

    mutating func crash(_ index: Int, goneAt time: Double) {
        stop(index, at: time)
        if time < servers[index].readyAt { servers[index].hasCrashedInLoad = true }
    }

    mutating func freeze(_ index: Int) { servers[index].isFrozen = true }

    /// Whether a load hangs or is crashing, which can be a reason for another job.
    var hasFailingLoad: Bool { servers.contains { $0.hangs || $0.hasCrashedInLoad } }

    var inventory: JobInventory {
        var inventory = JobInventory(commands: commands)
        inventory.servers = servers.map(\.order)
        inventory.ended = ended
        return inventory
    }

    /// A GPU whose shares add up to more than one.
    var overbookedGPU: Int? {
        Set(servers.flatMap(\.order.gpus)).sorted().first { gpu in
            servers.reduce(0) { $0 + ($1.order.gpus.contains(gpu) ? $1.order.share : 0) } > GPUNeed.whole
        }
    }
}

/// The models of one node's shared job: their real planners, and the real placement.
struct SimulatedTenants {
    static let sharedJob = "shared"

    let names: [String]
    var planners: [Planner]
    private(set) var placement: Placement
    /// The servers of each model that answer.
    private(set) var answering: [Set<String>]

    /// - Parameter memories: what the node has stored, if anything.
    init(_ settings: [Planner.Settings], gpus: Int, memories: [Planner.Memory]?, now: Double) {
        names = settings.indices.map(Self.name)
        planners = settings.indices.map {
            Planner(settings[$0], memories?[$0] ?? Planner.Memory(prefix: "m\($0)-"), now: now)
        }
        placement = Placement(gpus: gpus)
        answering = settings.map { _ in [] }
    }

    static func name(of model: Int) -> String { "m\(model)" }

    static func settings(gpus: Double, loadSeconds: Double) -> Planner.Settings {
        var settings = Planner.Settings()
        settings.tenancy = Planner.Tenancy(sharedJob: sharedJob, need: GPUNeed(gpus: gpus), command: nil)
        settings.expectedSeconds = loadSeconds
        return settings
    }

    /// The servers to which a model's requests are sent.
    func openServers(of model: Int) -> [String] {
        guard !answering[model].isEmpty else { return [] }
        return planners[model].memory.jobs.filter { $0.acceptsRequests && answering[model].contains($0.name) }.map(\.name)
    }

    /// One round, as in a real node. The shared job's planner ticks afterwards, with `placement.demand`.
    ///
    /// - Parameters:
    ///   - hosts: the jobs that report, by name.
    ///   - hostTime: the time of those.
    ///   - situation: returns what is known of a model but for its servers' states.
    /// - Returns: the directives of each model.
    mutating func step(
        jobs: Planner, hosts: [String: SimulatedHost], hostTime: Double, now: Double, situation: (Int) -> Planner.Situation
    ) -> [[Planner.Directive]] {
        let servers = Dictionary(grouping: hosts.values.flatMap(\.servers).filter { $0.goneAt == nil }, by: \.order.model)
        var directives: [[Planner.Directive]] = []
        for index in planners.indices {
            var known = situation(index)
            let own = servers[names[index]] ?? []
            known.reporting = Set(own.map(\.order.name))
            known.answering = Set(own.filter { hostTime >= $0.readyAt && !$0.isFrozen }.map(\.order.name))
            answering[index] = known.answering
            known.busy.formUnion(openServers(of: index))
            known.busy.formUnion(own.lazy.filter(\.isFrozen).map(\.order.name))
            directives.append(planners[index].onTick(known, now: now))
        }
        let claims = planners.indices.compactMap { planners[$0].claim(of: names[$0], on: Self.sharedJob, now: now) }
        let inventories = hosts.mapValues(\.inventory)
        for (index, grant) in placement.plan(claims, jobs: jobs, inventories: inventories, now: now).enumerated() {
            directives[index] += planners[index].onGrant(grant, from: Self.sharedJob, now: now)
        }
        return directives
    }
}
