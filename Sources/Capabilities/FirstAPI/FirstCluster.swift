import API
import APITypes
import Base
import Gossip
import LocalModels
import OperatingSystem
import Selection

/// A site as FIRST's users see it: a cluster, with the models that one user may use there.
struct FirstCluster: Equatable {
    enum Group: String, CaseIterable {
        case running, queued, stopped, others
    }

    var name: String
    var models: [FirstModel]
    /// False if the cluster is under maintenance or unreachable.
    var isUp = true

    /// FIRST's routes, in its order.
    static let routes: [InferenceRoute] = [.chat, .completions, .embeddings, .responses, .messages]
}

extension [FirstCluster] {
    /// `/status`.
    var status: String {
        JSONWriter.object { root in for cluster in self { root.field(cluster.name, cluster.isUp) } }
    }

    /// `/list-endpoints`.
    var endpoints: String {
        JSONWriter.object { root in
            root.object("clusters") { clusters in
                for cluster in self {
                    clusters.object(cluster.name) { cluster.describeEndpoints(&$0) }
                }
            }
        }
    }
}

extension FirstCluster {
    fileprivate func describeEndpoints(_ writer: inout JSONWriter) {
        writer.field("base_url", FirstPath.prefix + name)
        writer.object("frameworks") { frameworks in
            for (framework, models) in Dictionary(grouping: models, by: \.framework).sorted(by: { $0.key < $1.key }) {
                let usableCapabilities = models.reduce(into: Capabilities()) { $0.formUnion($1.usableCapabilities) }
                frameworks.object(framework) {
                    $0.field("models", models.map(\.id))
                    $0.field(
                        "endpoints",
                        Self.routes.filter { usableCapabilities.contains($0.capability) }.map(\.path.description))
                }
            }
        }
    }

    /// `/{cluster}/jobs`: every model, including those not running.
    ///
    /// - Parameters:
    ///   - batches: the caller's batches on this cluster.
    ///   - nowSeconds: Unix time.
    func jobs(batches: [SiteBatchReport] = [], nowSeconds: UInt64) -> String {
        JSONWriter.object { root in
            for group in Group.allCases {
                root.array(group.rawValue) { list in
                    for model in models where model.group == group { describe(model, nowSeconds: nowSeconds, &list) }
                }
            }
            for (name, state) in [("private_batch_running", SiteBatch.State.running), ("private_batch_queued", .pending)] {
                root.array(name) { list in for batch in batches where batch.state == state { describe(batch, &list) } }
            }
            root.object("cluster_status") {
                // FIRST uses -1 for an unknown number.
                $0.field("free_nodes", -1)
                $0.field("total_models", models.count)
                $0.field("live_models", models.count { $0.state == .running })
                $0.field("stopped_models", models.count { $0.group == .stopped })
            }
        }
    }

    private func describe(_ batch: SiteBatchReport, _ writer: inout JSONWriter) {
        writer.object {
            $0.field("Models", batch.model)
            $0.field("Framework", batch.framework)
            $0.field("Cluster", name)
            $0.field("Model Status", batch.state.rawValue)
            $0.field("Batch ID", batch.id)
        }
    }

    private func describe(_ model: FirstModel, nowSeconds: UInt64, _ writer: inout JSONWriter) {
        writer.object {
            $0.field("Models", model.id)
            $0.field("Framework", model.framework)
            $0.field("Cluster", name)
            if model.group != .stopped { $0.field("Model Status", model.state.rawValue) }
            if let reason = model.reason { $0.field("Job Comments", reason) }
            if model.state == .queued, let eta = model.etaSeconds, (0..<1e9).contains(eta) {
                $0.field("Estimated Start Time", Timestamp.text(seconds: nowSeconds + UInt64(eta)))
            }
        }
    }

    /// `/{cluster}/models`.
    ///
    /// - Parameter id: the requested model; nil for all.
    func details(of id: String?) -> String {
        var writer = JSONWriter()
        writer.array { list in
            for model in models where id == nil || model.id == id {
                list.object {
                    $0.field("id", model.id)
                    $0.field("object", "model")
                    $0.field("cluster", name)
                    $0.field("framework", model.framework)
                    $0.field("display_name", model.id)
                    $0.object("capabilities") { model.describeCapabilities(&$0) }
                }
            }
        }
        return writer.text
    }
}

extension FirstModel {
    /// Writes the capabilities under the names that `alcf-ai` uses to configure coding agents.
    func describeCapabilities(_ writer: inout JSONWriter) {
        writer.field("schema_version", 1)
        writer.field("streaming", !usableCapabilities.isDisjoint(with: [.chat, .completions]))
        let protocols: [(Capabilities, [String])] = [
            (.chat, ["chat_completions", "responses", "messages"]), (.completions, ["completions"]),
            (.embeddings, ["embeddings"]),
        ]
        writer.field("api_protocols", protocols.flatMap { usableCapabilities.contains($0) ? $1 : [] })
        if let contextTokens { writer.field("context_window_tokens", contextTokens) }
        writer.field("input_modalities", ["text"] + (knownCapabilities.contains(.images) ? ["image"] : []))
        writer.object("tool_calling") { $0.field("supported", usableCapabilities.contains([.chat, .tools])) }
        writer.object("reasoning") {
            $0.field("supported", knownCapabilities.contains(.reasoning))
            guard knownCapabilities.contains(.reasoning) else { return }
            $0.field("separate_output", true)
            if let reasoning { $0.field("effort_levels", reasoning.levels.map(\.rawValue)) }
            if let level = reasoning?.defaultLevel { $0.field("default_effort", level.rawValue) }
        }
    }
}

/// A cluster's model as FIRST's users see it: one entry, however many nodes serve it.
struct FirstModel: Equatable {
    var id: String
    /// FIRST's label for the serving engine.
    var framework: String
    var state: ModelState
    /// The scheduler's reason for the state, if any.
    var reason: String?
    var etaSeconds: Double?
    var contextTokens: Int?
    /// The capabilities that requests may ask for.
    var usableCapabilities: Capabilities
    /// The capabilities that the model is known to have.
    var knownCapabilities: Capabilities = []
    var reasoning: ReasoningLevels?

    /// The labels that FIRST's clients put into URLs on their own, whatever the actual engine.
    static let frameworks = ["vllm", "api"]

    static func framework(of variant: Variant) -> String {
        if let engine = variant.engine.value { return engine.lowercased() == "vllm" ? "vllm" : "api" }
        // If the engine is unknown, assume that FIRST's functions run vLLM.
        return ["globusCompute", "first"].contains(variant.backend) ? "vllm" : "api"
    }

    /// The group that `/jobs` lists it under.
    var group: FirstCluster.Group {
        switch state {
        case .running, .starting: .running
        case .queued: .queued
        case .stopped, .maintenance: .stopped
        case .failed, .offline, .disconnected, .unknown: .others
        }
    }
}

extension FirstModel {
    /// - Parameter candidates: one cluster's candidates that the caller may use. Returns nil if empty.
    init?(id: String, _ candidates: [Candidate]) {
        let state = candidates.bestState
        guard let best = candidates.first(where: { $0.state == state }) else { return nil }
        self.init(
            id: id, framework: Self.framework(of: best.variant), state: state, reason: best.variant.stateReason,
            etaSeconds: best.variant.etaSeconds,
            contextTokens: candidates.compactMap { $0.variant.contextTokens.value }.min(),
            usableCapabilities: candidates.reduce(into: []) { $0.formUnion($1.usableCapabilities) },
            knownCapabilities: candidates.knownCapabilities, reasoning: candidates.reasoningLevels)
    }
}

extension Candidate {
    /// Whether the candidate is unavailable until someone intervenes at its site.
    var isDown: Bool { isDraining || state == .maintenance || state == .disconnected }
}
