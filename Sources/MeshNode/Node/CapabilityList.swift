import API
import Access
import Backends
import Batches
import Configuration
import Embeddings
import Federation
import FirstAPI
import NodeCore
import OperatingSystem
import Operations
import Quotas
import Replication
import Schedulers
import Usage
import UserPage

/// Every capability of a node. A new one is added here, and to Package.swift.
struct CapabilityList: Sendable {
    let federation: FederationCapability
    let mesh: MeshCapability
    let backends: BackendsCapability
    let jobs: JobsCapability
    let replication: ReplicationCapability
    /// In the order of starting, reloading and stopping: gossip starts first, new access rules apply before new models are served, and usage
    /// is written after the last backend has stopped.
    let all: [any Capability]
    /// The routes that every node has, plus everything that the capabilities register.
    private(set) var registry = Registry()

    init(_ parts: NodeParts) throws(CommandFailure) {
        let node = parts.node
        federation = try parts.federation()
        mesh = MeshCapability(node: node)
        backends = try BackendsCapability(
            node, parts.local, jobsSource: { GlobusLauncher.functionSource }, onNodeTime: parts.recorder.accounts.note)
        jobs = JobsCapability(node, host: backends, meshURL: parts.ports.meshURL, onNodeTime: parts.recorder.accounts.note)
        replication = ReplicationCapability(node)
        all = [
            federation,
            mesh,
            replication,
            try AccessCapability(node, parts.access),
            QuotasCapability(node: node, service: parts.quotas),
            backends,
            jobs,
            try EmbeddingsCapability(node),
            UsageCapability(node, parts.recorder),
            BatchesCapability(node),
            FirstCapability(node: node, siteBatches: parts.siteBatches()),
            OperationsCapability(node),
            UserPageCapability(node),
        ]
        node.api.register(in: &registry)
        for capability in all { capability.register(in: &registry) }
    }
}
