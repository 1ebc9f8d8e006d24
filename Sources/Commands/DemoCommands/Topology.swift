import AccessSettings
import BackendsSettings
import BatchesSettings
import CommandLine
import Configuration
import Gossip
import Scaling
import Selection
import UsageSettings

/// A whole federation on one machine, for `meshnode up topology/NAME.json5`.
/// docs/reference/configuration.md is its reference.
package struct Topology: Equatable, Sendable {
    static let maxSites = 64
    static let maxNodesPerSite = 16
    /// Maximum number of models across all sites.
    static let maxModels = 256

    package var federation: String
    /// What the topology demonstrates.
    package var description: String?
    /// Fixed tokens, valid at every node. If nil, `up` generates random ones.
    var tokens: Tokens?
    var timing = Timing()
    /// The number of event loops per node; 0 for one per core.
    var loops = 0
    /// The limits of each node.
    var limits = LimitConfiguration.initial
    var routing = RoutingSettings.initial
    /// Defaults for each node, which a site may override.
    var authentication = AuthenticationConfiguration.initial
    var access = AccessConfiguration.initial
    var data = DataPolicy.none
    var keys = KeyConfiguration.initial
    /// The projects of each node.
    var projects: [Project] = []
    /// The quotas of each node. Quotas that all nodes have are counted jointly.
    var quotas: [QuotaRule] = []
    /// The site aliases of each node.
    var clusters = ClusterNames.initial
    var cors = CrossOriginPolicy()
    var receipts = ReceiptConfiguration.initial
    var log = LogConfiguration.initial
    var tracing: TracingConfiguration?
    var accounts = AccountConfiguration.initial
    /// The response storage of each node.
    var responses = ResponseConfiguration.initial
    var batches = BatchConfiguration.initial
    package var sites: [Site]

    /// One plaintext token per role. Only for nodes that live no longer than `up`.
    struct Tokens: Equatable, Sendable {
        var user: String
        var viewer: String
        var `operator`: String
    }

    /// Settings of every node that may differ from a real site's for a demonstration or test.
    struct Timing: Equatable, Sendable {
        var timeouts = TimeoutConfiguration.initial
        var health = HealthConfiguration.initial
    }

    package struct Site: Equatable, Sendable {
        var site: String
        var nodes: [Node]
        /// The models that every node of the site offers.
        var models: [Model]
        /// Overrides of the topology's settings.
        var authentication: AuthenticationConfiguration?
        var access: AccessConfiguration?
        var data: DataPolicy?
        var keys: KeyConfiguration?
        /// Whether its nodes accept no inbound connections and rely on the relays in `carriers`.
        var outboundOnly = false
        /// The relays: sites (all their nodes) or single nodes (`site/node`).
        var carriers: [String] = []
        /// Other federations that each node of the site is linked with.
        var links: [LinkConfiguration] = []
        /// The user domains that the federation lets the site vouch for; `*` for all.
        var vouches = [Vouching.any]
    }

    struct Node: Equatable, Sendable {
        var node: String
        /// 0: the kernel chooses.
        var apiPort = 0
        var meshPort = 0
    }

    struct Model: Equatable, Sendable {
        var id: String
        var aliases: [String] = []
        /// The model's state when `up` is ready.
        var state = EmulatedModelState.running
        var backend: Backend
        var description = ModelDescription.initial
        var policy = ModelConfiguration.Policy.federation
        var access: AccessRule?
        var admission = AdmissionConfiguration.initial
        /// The data settings, including the backend's path if it differs from its kind's default.
        var data = ModelDataConfiguration.initial
        var start: StartSettings?
        var servers = ServerCount()
        var retirement: Retirement?
        var adapters: String?
        var promptCache = PromptCacheScope.user

        /// The data path to its backend.
        var path: DataPath? { data.path ?? DataPath(backend: backend.kind.rawValue) }
    }

    enum Backend: Equatable, Sendable {
        /// A backend that is already running, as in a node's configuration.
        case external(BackendConfiguration)
        /// A simulated server that `up` starts with the nodes.
        case simulated(SimulatedServerOptions)
        /// An endpoint of the Globus emulation that `up` starts beside the nodes.
        case emulatedGlobus(EmulatedEndpoint)
        /// Simulated servers as jobs of a stand-in for Slurm, behind such an endpoint.
        case emulatedJobs(SimulatedServerOptions)
    }
}

/// A Globus Compute endpoint that is emulated, with the inference server that its functions reach.
struct EmulatedEndpoint: Equatable, Sendable {
    enum Server: Equatable, Sendable {
        /// The base URL of a server that is already running.
        case url(String)
        case simulated(SimulatedServerOptions)
    }

    var server: Server
    /// Maximum number of concurrent tasks.
    var workers = 8
    /// The agent's version, which determines the features it supports.
    var agent = "4.19.0"
    /// A FIRST-style function to run instead of MeshNode's: a Python file and the function's name.
    var function: (file: String, name: String)? { functionFile.map { ($0, functionName ?? "vllm_inference_function") } }
    var functionFile: String?
    var functionName: String?
    /// A FIRST-style batch function to run instead of MeshNode's: a Python file with `chunked_vllm_inference_function`.
    var batchFunctionFile: String?
    /// The backend settings shared with a node's configuration.
    var backend: GlobusComputeBackend

    static let workersRange = 1...256
}

extension Topology {
    /// The nodes that relay connections to an outbound-only site.
    func relays(of site: Site) -> [NodeID] {
        guard site.outboundOnly else { return [] }
        var relays: [NodeID] = []
        for name in site.carriers {
            for other in sites {
                for node in other.nodes where name == other.site || name == "\(other.site)/\(node.node)" {
                    let id = NodeID(site: other.site, node: node.node)
                    if !relays.contains(id) { relays.append(id) }
                }
            }
        }
        return Array(relays.prefix(OutboundConfiguration.maximumRelays))
    }

    /// Reports errors in the sites' relay settings.
    func checkRelays(_ cursor: ConfigurationCursor) {
        for site in sites {
            guard site.outboundOnly else {
                if !site.carriers.isEmpty {
                    cursor.fail("site \(site.site) has carriers; allowed: only with outboundOnly: true")
                }
                continue
            }
            if site.carriers.isEmpty {
                cursor.fail("site \(site.site) is outboundOnly; allowed: with carriers: [\"SITE\", \"SITE/NODE\", …]")
            }
            for name in site.carriers {
                let matches = sites.filter { other in
                    name == other.site || other.nodes.contains { name == "\(other.site)/\($0.node)" }
                }
                if !matches.contains(where: { !$0.outboundOnly }) {
                    cursor.fail(
                        "carrier \(Quoting.excerpt(name)) of site \(site.site) is not valid; allowed: a site or node of this "
                            + "topology that is not outboundOnly")
                }
            }
        }
    }
}
