import AccessSettings
import BackendsSettings
import BatchesSettings
import CommandLine
import Configuration
import Globus
import Gossip
import QuotasSettings
import Scaling
import Selection
import UsageSettings

extension Topology {
    /// Reads a topology. Relative paths in it are resolved against its directory.
    ///
    /// - Throws: all errors in the file.
    static func load(path: String) throws(ConfigurationErrors) -> Topology {
        try Decoding.decode(path: path, validatingFiles: false, decode)
    }

    package static func decode(_ fields: ConfigurationFields) -> Topology {
        let names = UniqueNames()
        let ports = UniqueNames()
        let projects = SettingsTable.read([Project](), from: fields) { Project.visit(&$0, $1) }
        let topology = Topology(
            federation: fields["federation"].federation(),
            description: fields["description"].optional { $0.string(length: 0...4096) },
            tokens: fields["tokens"].optional(Tokens.decode),
            timing: Timing.decode(fields["timing"]),
            loops: fields["loops"].integer(in: 0...NodeConfiguration.maxLoops, default: 0),
            limits: LimitConfiguration.decode(fields["limits"]),
            routing: RoutingSettings.decode(fields["routing"]),
            authentication: AuthenticationConfiguration.decode(fields["authentication"]),
            access: AccessConfiguration.decode(fields["access"]),
            data: DataPolicy.decode(fields["data"]),
            keys: KeyConfiguration.decode(fields["keys"]),
            projects: projects,
            quotas: SettingsTable.read([], from: fields) { QuotaRule.visit(&$0, $1, projects: projects) },
            clusters: ClusterNames.decode(fields["clusters"]),
            cors: CrossOriginPolicy.decode(fields["cors"]),
            receipts: ReceiptConfiguration.decode(fields["receipts"]),
            log: LogConfiguration.decode(fields["log"]),
            tracing: fields["tracing"].optional(TracingConfiguration.decode),
            accounts: AccountConfiguration.decode(fields["accounts"]),
            responses: ResponseConfiguration.decode(fields["responses"]),
            batches: BatchConfiguration.decode(fields["batches"]),
            sites: fields["sites"].list(atLeast: 1, atMost: maxSites) {
                Site.decode($0, names: names, ports: ports, federation: fields["federation"])
            })
        topology.checkRelays(fields["sites"])
        for site in topology.sites {
            for model in site.models {
                model.data.check(site.data ?? topology.data, model: model.id, path: model.path, by: fields["sites"])
            }
        }
        let models = topology.sites.reduce(0) { $0 + $1.models.count }
        if models > maxModels {
            fields["sites"].fail("found \(models) models in all sites together; allowed: at most \(maxModels)")
        }
        return topology
    }
}

extension Topology.Tokens {
    package static func decode(_ cursor: ConfigurationCursor) -> Topology.Tokens {
        cursor.object { fields in
            let values = UniqueNames()
            func token(_ key: String) -> String {
                let text = fields[key].string(length: 16...256, allowed: "a token in visible ASCII", where: Names.isVisible)
                values.claim(text, by: fields[key])
                return text
            }
            return Topology.Tokens(user: token("user"), viewer: token("viewer"), operator: token("operator"))
        }
    }
}

extension Topology.Timing {
    package static func decode(_ cursor: ConfigurationCursor) -> Topology.Timing {
        cursor.objectOrDefaults { fields in
            Topology.Timing(
                timeouts: TimeoutConfiguration.decode(fields["timeouts"]),
                health: HealthConfiguration.decode(fields["health"]))
        }
    }
}

extension Topology.Site {
    package static func decode(
        _ cursor: ConfigurationCursor, names: UniqueNames, ports: UniqueNames, federation: ConfigurationCursor
    ) -> Topology.Site {
        cursor.object { fields in
            let site = fields["site"].label()
            names.claim(site, by: fields["site"])
            let models = UniqueNames()
            return Topology.Site(
                site: site,
                nodes: nodes(fields["nodes"], site: site, ports: ports),
                models: fields["models"].list(atMost: Topology.maxModels) { Topology.Model.decode($0, names: models) },
                authentication: fields["authentication"].optional(AuthenticationConfiguration.decode),
                access: fields["access"].optional(AccessConfiguration.decode),
                data: fields["data"].optional(DataPolicy.decode),
                keys: fields["keys"].optional(KeyConfiguration.decode),
                outboundOnly: fields["outboundOnly"].boolean(default: false),
                carriers: fields["carriers"].list(atMost: OutboundConfiguration.maximumRelays) { item in
                    item.string(length: 1...127, allowed: "a site such as site-a, or a node such as site-a/a1")
                },
                links: SettingsTable.read([], from: fields) { LinkConfiguration.visit(&$0, $1, own: federation) },
                vouches: fields["vouches"].optional { cursor in
                    cursor.list(atMost: Vouching.maxDomains) { $0.domainOrAny() }
                } ?? [Vouching.any])
        }
    }

    /// By default a site has one node, named after the site's first letter, such as `a1`.
    private static func nodes(_ cursor: ConfigurationCursor, site: String, ports: UniqueNames) -> [Topology.Node] {
        guard cursor.isPresent else { return [Topology.Node(node: "\(site.prefix(1))1")] }
        let names = UniqueNames()
        return cursor.list(atLeast: 1, atMost: Topology.maxNodesPerSite) { item in
            item.object { fields in
                let node = Topology.Node(
                    node: fields["node"].label(),
                    apiPort: fields["apiPort"].integer(in: 0...65535, default: 0),
                    meshPort: fields["meshPort"].integer(in: 0...65535, default: 0))
                names.claim(node.node, by: fields["node"])
                if node.apiPort > 0 { ports.claim("\(node.apiPort)", by: fields["apiPort"]) }
                if node.meshPort > 0 { ports.claim("\(node.meshPort)", by: fields["meshPort"]) }
                return node
            }
        }
    }
}

extension Topology.Model {
    package static func decode(_ cursor: ConfigurationCursor, names: UniqueNames) -> Topology.Model {
        cursor.object { fields in
            let description = ModelDescription.decode(fields)
            let backend: Topology.Backend = BackendConfiguration.decode(
                fields["backend"], { .external($0) },
                simulated: { .simulated(SimulatedServerOptions.decode($0, contextTokens: description.contextTokens)) },
                globusCompute: { fields in
                    guard fields.holds("emulated"), GlobusComputeBackend.runsJobs(fields) else {
                        return EmulatedEndpoint.decode(fields, description).map { .emulatedGlobus($0) }
                    }
                    return fields["emulated"].object {
                        $0["simulated"].object { .emulatedJobs(.decode($0, contextTokens: description.contextTokens)) }
                    }
                })
            ServerCount.check(fields, for: backend.kind)
            return Topology.Model(
                id: fields["id"].modelName(among: names),
                aliases: fields["aliases"].list(atMost: ModelConfiguration.maxAliases) { $0.modelName(among: names) },
                state: fields["state"].enumeration(EmulatedModelState.self, default: .running),
                backend: backend,
                description: description,
                policy: fields["policy"].enumeration(ModelConfiguration.Policy.self, default: .federation),
                access: fields["access"].optional(AccessRule.decode),
                admission: AdmissionConfiguration.decode(fields["admission"]),
                data: ModelDataConfiguration.decode(fields),
                start: fields["start"].optional { cursor in
                    cursor.object { fields in
                        let start = StartSettings.decode(fields)
                        StartSettings.check(fields, for: backend.kind)
                        return start
                    }
                },
                servers: ServerCount.decode(fields["servers"]),
                retirement: SettingsTable.read(Retirement?.none, from: fields) { Retirement.visit(&$0, $1) },
                adapters: fields["adapters"].optional { $0.adapterPattern() },
                promptCache: fields["promptCache"].enumeration(PromptCacheScope.self, default: .user))
        }
    }
}

extension EmulatedEndpoint {
    /// Records an error and returns nil without `emulated`, which would mean a real endpoint.
    static func decode(_ fields: ConfigurationFields, _ description: ModelDescription) -> EmulatedEndpoint? {
        guard fields.holds("emulated") else {
            fields["emulated"].fail(
                "is missing: a topology has emulated endpoints only; a real one belongs in a node's configuration, for meshnode serve"
            )
            return nil
        }
        return fields["emulated"].object { emulated in
            let server: Server
            if emulated["simulated"].isPresent {
                server = .simulated(
                    emulated["simulated"].object {
                        SimulatedServerOptions.decode($0, contextTokens: description.contextTokens)
                    })
                if emulated["url"].isPresent { emulated["url"].fail("conflicts with simulated; allowed: one of the two") }
            } else {
                server = .url(emulated["url"].webAddress())
            }
            let functionFile = emulated["functionFile"].optional { $0.file() }
            let functionName = emulated["functionName"].optional {
                $0.string(length: 1...255, allowed: "the name of a Python function", where: FunctionRegistration.isName)
            }
            var backend = GlobusComputeBackend.initial
            backend.style = functionFile == nil ? .meshnode : .first
            backend.slots = fields["slots"].optional { $0.integer(in: 1...100_000) }
            backend.upstreamModel = fields["upstreamModel"].optional {
                $0.string(length: 1...512, allowed: "a model's name")
            }
            backend.deadlineSeconds = fields["deadlineSeconds"].duration(
                in: GlobusComputeBackend.deadlineSecondsRange, default: 3600)
            if fields["status"].isPresent { backend.status = GlobusComputeBackend.Status.decode(fields["status"]) }
            backend.direct = fields["direct"].optional(GlobusComputeBackend.Direct.decode)
            backend.batch = fields["batch"].optional(GlobusComputeBackend.Batch.decode)
            let batchFunctionFile = emulated["batchFunctionFile"].optional { $0.file() }
            if batchFunctionFile != nil {
                if backend.batch == nil {
                    emulated["batchFunctionFile"].fail("is set without batch; allowed: only together with it")
                }
                backend.batch?.style = .first
            }
            return EmulatedEndpoint(
                server: server, workers: emulated["workers"].integer(in: workersRange, default: 8),
                agent: emulated["agent"].optional { $0.string(length: 1...32, allowed: "a version such as 4.19.0") }
                    ?? "4.19.0",
                functionFile: functionFile, functionName: functionName, batchFunctionFile: batchFunctionFile,
                backend: backend)
        }
    }
}

extension SimulatedServerOptions {
    /// - Parameter contextTokens: the model's declared context length, used if the server sets none.
    static func decode(_ fields: ConfigurationFields, contextTokens: Int?) -> SimulatedServerOptions {
        let defaults = SimulatedServerOptions()
        return SimulatedServerOptions(
            timeToFirstTokenSeconds: fields["timeToFirstTokenSeconds"].duration(
                in: timeToFirstTokenSecondsRange, default: defaults.timeToFirstTokenSeconds),
            tokensPerSecond: fields["tokensPerSecond"].number(in: tokensPerSecondRange, default: defaults.tokensPerSecond),
            slots: fields["slots"].integer(in: slotsRange, default: defaults.slots),
            startupSeconds: fields["startupSeconds"].duration(in: startupSecondsRange, default: defaults.startupSeconds),
            failureRate: fields["failureRate"].number(in: failureRateRange, default: defaults.failureRate),
            contextTokens: fields["contextTokens"].integer(
                in: NodeConfiguration.contextTokensRange, default: contextTokens ?? defaults.contextTokens))
    }
}

extension Topology.Backend {
    var kind: BackendKind {
        switch self {
        case .external(let backend): backend.kind
        case .emulatedGlobus: .globusCompute
        case .emulatedJobs: .job
        case .simulated: .simulated
        }
    }
}
