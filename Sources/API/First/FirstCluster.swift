import Base
import Gossip
import Routing
import Storage

/// A site as FIRST's users know it: a cluster, with what one of them may use there.
struct FirstCluster: Equatable {
    enum Group: String, CaseIterable {
        case running, queued, stopped, others
    }

    var name: String
    var models: [FirstModel]
    /// False: it is under maintenance, or cannot be reached.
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
            root.key("clusters")
            root.object { clusters in
                for cluster in self {
                    clusters.key(cluster.name)
                    clusters.object { cluster.describeEndpoints(&$0) }
                }
            }
        }
    }
}

extension FirstCluster {
    fileprivate func describeEndpoints(_ writer: inout JSONWriter) {
        writer.field("base_url", FirstPath.prefix + name)
        writer.key("frameworks")
        writer.object { frameworks in
            for (framework, models) in Dictionary(grouping: models, by: \.framework).sorted(by: { $0.key < $1.key }) {
                let able = models.reduce(into: Capabilities()) { $0.formUnion($1.able) }
                frameworks.key(framework)
                frameworks.object {
                    $0.field("models", models.map(\.id))
                    $0.field("endpoints", Self.routes.filter { able.contains($0.capability) }.map(\.path.description))
                }
            }
        }
    }

    /// `/{cluster}/jobs`: every model, those too that do not run.
    ///
    /// - Parameters:
    ///   - batches: the caller's own there.
    ///   - nowSeconds: since 1970.
    func jobs(batches: [SiteBatchReport] = [], nowSeconds: UInt64) -> String {
        JSONWriter.object { root in
            for group in Group.allCases {
                root.key(group.rawValue)
                root.array { list in
                    for model in models where model.group == group { describe(model, nowSeconds: nowSeconds, &list) }
                }
            }
            for (name, state) in [("private_batch_running", SiteBatch.State.running), ("private_batch_queued", .pending)] {
                root.key(name)
                root.array { list in for batch in batches where batch.state == state { describe(batch, &list) } }
            }
            root.key("cluster_status")
            root.object {
                // FIRST's word for a number that nobody knows.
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
    /// - Parameter id: the one asked for; nil: all.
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
                    $0.key("capabilities")
                    $0.object { model.describeCapabilities(&$0) }
                }
            }
        }
        return writer.text
    }
}

extension FirstModel {
    /// In the names by which `alcf-ai` sets up coding agents.
    fileprivate func describeCapabilities(_ writer: inout JSONWriter) {
        let protocols: [(Capabilities, [String])] = [
            (.chat, ["chat_completions", "responses", "messages"]), (.completions, ["completions"]),
            (.embeddings, ["embeddings"]),
        ]
        writer.field("api_protocols", protocols.flatMap { able.contains($0) ? $1 : [] })
        if let contextTokens { writer.field("context_window_tokens", contextTokens) }
        writer.field("input_modalities", ["text"] + (known.contains(.images) ? ["image"] : []))
        writer.key("tool_calling")
        writer.object { $0.field("supported", able.contains([.chat, .tools])) }
        writer.key("reasoning")
        writer.object { $0.field("supported", known.contains(.reasoning)) }
    }
}
