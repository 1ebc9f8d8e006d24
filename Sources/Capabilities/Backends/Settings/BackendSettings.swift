import Configuration
import Gossip

/// The settings of the `Backends` capability: the node's own models, and how it reaches and watches them.
package struct BackendSettings: CapabilitySettings {
    var health = HealthConfiguration()
    /// Required by models with the backend `globusCompute`.
    var globusCompute: GlobusComputeConfiguration?
    var sharedJobs: [SharedJobSettings] = []
    /// Whether other sites may use the models that have no `policy` of their own.
    var offersModels = true
    var models: [ModelConfiguration] = []

    package init() {}

    package mutating func visit(_ table: SettingsTable, node: NodeConfiguration) {
        table.written(if: true).section("health", &health)
        table.section("globusCompute", &globusCompute)
        SharedJobSettings.visit(&sharedJobs, table)
        table.written(if: !offersModels).boolean(NodeConfiguration.offerModelsKey, &offersModels)
        ModelConfiguration.visit(&models, table, policy: offersModels ? .federation : .local)
        guard let fields = table.reading else { return }
        checkSharedJobs(fields)
        node.modelGroups.check(against: models.flatMap { [$0.id] + $0.aliases }, by: fields)
        if globusCompute == nil, models.contains(where: \.backend.needsGlobus) {
            fields["globusCompute"].fail(
                "is missing, and a model has the backend globusCompute; allowed: globusCompute: { clientId: …, secretFile: … }"
            )
        }
        for model in models { model.data.check(node.data, model: model.id, path: model.path, by: fields["models"]) }
    }

    package mutating func reload(from next: Self) {
        sharedJobs = next.sharedJobs
        offersModels = next.offersModels
        models = Self.models(from: models, to: next.models)
    }

    /// Merges the model lists. Models whose requests are tasks are set up at startup (functions, callbacks, offers to other sites), so a reload cannot add
    /// or remove them.
    private static func models(from old: [ModelConfiguration], to new: [ModelConfiguration]) -> [ModelConfiguration] {
        let changed = new.compactMap { model -> ModelConfiguration? in
            let before = old.first { $0.id == model.id }
            guard model.isBehindGlobus || before?.isBehindGlobus == true else { return model }
            guard let before else { return nil }
            // Access rules follow the new file; how the model runs stays unchanged.
            var next = model
            (next.backend, next.admission) = (before.backend, before.admission)
            (next.start, next.servers) = (before.start, before.servers)
            return next
        }
        return changed + old.filter { before in before.isBehindGlobus && !new.contains { $0.id == before.id } }
    }

    package var warnings: [String] { batchWarnings + sharedJobWarnings }

    private var batchWarnings: [String] {
        models.enumerated().compactMap { index, model in
            guard case .globusCompute(let globus) = model.backend, let batch = globus.batch, batch.directories.isEmpty else {
                return nil
            }
            return """
                models[\(index)].backend.batch.directories is missing (model \(model.id)): no batch runs, since it could read and write \
                any user's files. Name the directories that batches may use, such as directories: ["/data/batches/{username}"]
                """
        }
    }

    package var policies: [PolicyText] {
        models.map { model in
            PolicyText("model \(model.id)", rule: model.access) { out in
                out.settings(of: model.access) { $1.section("access", &$0) }
                out.settings(of: model.data) { $0.visit($1) }
                out.field("policy", .text("\(model.policy.rawValue) \(model.path?.rawValue ?? "")"))
            }
        }
    }
}

extension NodeConfiguration {
    package static let offerModelsKey = "offerModels"

    package var offersModels: Bool { capabilities[BackendSettings.self].offersModels }

    package var health: HealthConfiguration {
        get { capabilities[BackendSettings.self].health }
        set { capabilities[BackendSettings.self].health = newValue }
    }

    package var globusCompute: GlobusComputeConfiguration? {
        get { capabilities[BackendSettings.self].globusCompute }
        set { capabilities[BackendSettings.self].globusCompute = newValue }
    }

    package var models: [ModelConfiguration] {
        get { capabilities[BackendSettings.self].models }
        set { capabilities[BackendSettings.self].models = newValue }
    }

    /// All rules for one of this site's models. They are published, and other nodes check them too.
    package func rules(of model: ModelConfiguration) -> [NamedRule] {
        entryRules
            + [
                access.site.map { NamedRule(name: "site \(site)", rule: $0) },
                model.access.map { NamedRule(name: "model \(model.id) at \(site)", rule: $0) },
            ].compactMap { $0 }
    }
}

/// The interval and timeout of server health checks, in seconds.
package struct HealthConfiguration: Equatable, Sendable {
    package var intervalSeconds = 2.0
    package var timeoutSeconds = 5.0
    /// Whether a model is probed once after its server has come up.
    package var probes = true
}

extension HealthConfiguration: ConfigurationSection {
    package static var initial: Self { Self() }

    package mutating func visit(_ table: SettingsTable) {
        table.seconds("intervalSeconds", &intervalSeconds, in: 0.1...300)
        table.seconds("timeoutSeconds", &timeoutSeconds, in: 0.1...60)
        table.written(if: !probes).boolean("probe", &probes)
    }
}
