import Gossip
import OperatingSystem
import Routing
import Transport

/// What other nodes cannot see of a node's catalog.
package struct CatalogGaps: Sendable {
    /// The number of models that are not in its gossip record, and that other nodes must fetch.
    package var beyondRecord = 0
    /// The models that no other node knows.
    package var omitted: [String] = []
}

/// Another node's whole catalog, as far as it has been fetched.
struct FetchedCatalog {
    /// How long the previous catalog is used while the current one cannot be had, in nanoseconds.
    private static let graceNanoseconds: UInt64 = 10_000_000_000
    /// The minimum time between two requests to one node, in nanoseconds.
    private static let pauseNanoseconds: UInt64 = 1_000_000_000

    private var fetched: (digest: String, catalog: Catalog)?
    /// Since when the node's record has named another digest, in monotonic nanoseconds.
    private var outdatedSince: UInt64?
    private var nextRequestAt: UInt64 = 0
    private var isRequested = false

    /// The catalog to route by. What the record has is always current, so it replaces the fetched entries.
    mutating func catalog(for record: Catalog, now: UInt64) -> Catalog? {
        outdatedSince = fetched?.digest == record.whole ? nil : outdatedSince ?? now
        guard let outdatedSince else { return fetched?.catalog }
        if now - outdatedSince > Self.graceNanoseconds { fetched = nil }
        guard var catalog = fetched?.catalog else { return nil }
        let current = Set(record.models.map(\.id))
        catalog.models = record.models + catalog.models.filter { !current.contains($0.id) }
        return catalog
    }

    func isDue(now: UInt64) -> Bool { outdatedSince != nil && !isRequested && now >= nextRequestAt }

    mutating func didRequest() { isRequested = true }

    /// - Parameter catalog: nil if the request failed.
    mutating func didReceive(_ catalog: Catalog?, digest: String, now: UInt64) {
        isRequested = false
        nextRequestAt = now + Self.pauseNanoseconds * (catalog == nil ? 3 : 1)
        if let catalog { (fetched, outdatedSince) = ((digest, catalog), nil) }
    }
}

/// Serves and fetches catalogs that are too large for a gossip record.
extension MeshShell {
    private static let fetchSeconds = 8.0

    package nonisolated var catalogRoute: MeshRoute {
        MeshRoute(WholeCatalog.path, bodyLimit: 0) { _ in
            guard let text = await self.publication?.parts.whole else {
                return .refusal(404, "not_found", "this node's record has its whole catalog")
            }
            return MeshResponse(200, "application/json", text)
        }
    }

    /// Adds the whole catalogs to a view, and requests those that are missing or outdated.
    func completeCatalogs(in view: inout MeshView) {
        let now = now.nanoseconds
        var kept: [NodeID: FetchedCatalog] = [:]
        for (index, node) in view.nodes.enumerated() {
            guard node.id != machine.me else {
                view.nodes[index].wholeCatalog = ownCatalog
                continue
            }
            guard let record = node.catalog, let digest = record.whole, let address = node.identity?.mesh else { continue }
            var fetched = fetchedCatalogs[node.id] ?? FetchedCatalog()
            view.nodes[index].wholeCatalog = fetched.catalog(for: record, now: now)
            if fetched.isDue(now: now) {
                fetched.didRequest()
                Task(executorPreference: loop) { await self.fetchCatalog(of: node.id, at: address, digest: digest) }
            }
            kept[node.id] = fetched
        }
        fetchedCatalogs = kept
    }

    private func fetchCatalog(of node: NodeID, at address: String, digest: String) async {
        var catalog: Catalog?
        do throws(TransportError) {
            let text = try await post(
                WholeCatalog.path, to: node, at: address, body: [], limit: WholeCatalog.maxBytes, seconds: Self.fetchSeconds
            ).body
            // Another digest means that a newer record is on its way.
            catalog = await offLoop(.parsing(text.count)) { WholeCatalog.catalog(in: text, digest: digest) }
        } catch {
            log.warnThrottled(
                "catalog \(node)", "a node's whole catalog cannot be fetched: node=\(node) reason=\(error.message)")
        }
        fetchedCatalogs[node]?.didReceive(catalog, digest: digest, now: now.nanoseconds)
        if catalog != nil { applyLocalChange() }
    }
}
