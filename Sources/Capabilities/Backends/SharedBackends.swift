import API
import BackendsSettings
import Base
import Configuration
import Glibc
import Globus
import Gossip
import LocalModels
import Routing
import Trust

/// The limits that a node divides with those replicas of its site that use the same servers, or the same client of Globus Compute.
struct SharedBackends {
    private let configuration: NodeConfiguration
    private let models: [String: LocalModel]
    private let globus: GlobusSite?

    /// - Parameter models: those that the node serves, by ID.
    init(_ configuration: NodeConfiguration, models: [String: LocalModel], globus: GlobusSite?) {
        self.configuration = configuration
        self.models = models
        self.globus = globus
    }

    var limits: [SharedLimit] { configuration.models.compactMap(slots) + [globusRequests].compactMap(\.self) }

    private var globusRequests: SharedLimit? {
        guard let globus, let client = configuration.globusCompute?.clientID else { return nil }
        return SharedLimit(name: "globus \(client)") { globus.service.setShare($0) }
    }

    /// A replica that cannot use the servers leaves their slots to the others.
    private func slots(of entry: ModelConfiguration) -> SharedLimit? {
        guard let model = models[entry.id], model.variant.state == .running, let servers = Self.servers(of: entry.backend)
        else { return nil }
        let name = SHA256Digest.of("\(entry.id) \(servers)").hex.prefix(32)
        let dividesSlots = !Self.measuresSlots(entry.backend)
        return SharedLimit(name: "slots \(name)", held: model.gate.runningCount) {
            model.gate.setShare($0, dividesSlots: dividesSlots)
        }
    }

    /// Whether the slots are only measured, as each replica does for its own requests.
    private static func measuresSlots(_ backend: BackendConfiguration) -> Bool {
        switch backend {
        case .openAI(let server): server.slots == nil && !server.otherURLs.isEmpty
        case .job(let job): job.slots == nil
        case .globusCompute, .first, .simulated: false
        }
    }

    /// Tells a model's servers from others.
    private static func servers(of backend: BackendConfiguration) -> String? {
        switch backend {
        case .openAI(let server):
            return ([server.url] + server.otherURLs).sorted().map(place).joined(separator: " ")
        case .job: return "jobs"
        case .globusCompute(let globus): return globus.endpoint
        case .first(let gateway): return place(of: gateway.url)
        case .simulated: return nil
        }
    }

    /// On two machines, one loopback address or socket stands for two servers.
    private static func place(of url: String) -> String { WebAddress(url)?.isLoopback == false ? url : "\(machine) \(url)" }

    /// The running kernel, and the network namespace in it.
    private static let machine: String = {
        let boot = (try? PublicFile.read("/proc/sys/kernel/random/boot_id")) ?? Random.bytes(16)
        var network = stat()
        stat("/proc/self/ns/net", &network)
        return "\(Digest.hex(boot)) \(network.st_ino)"
    }()
}

extension ScheduledJob {
    /// Each replica sees all jobs of an endpoint, and reports add up what the replicas have recorded.
    func ownPart(among models: [LocalModel]) -> ScheduledJob {
        var part = self
        part.nodes /= Double(models.first { $0.id == model }?.gate.replicaCount ?? 1)
        return part
    }
}
