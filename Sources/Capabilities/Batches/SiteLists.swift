import API
import APITypes
import Base
import Gossip
import NodeCore
import OperatingSystem
import Storage

/// A user's files or batches at all replicas of the site. Each stays at its node, and is only listed by the others.
struct SiteList {
    enum Kind: Codable {
        case files(purpose: String?)
        case batches
        case messageBatches
    }

    struct Item {
        let position: ListPosition
        /// Only the items of one page are written.
        let json: @Sendable () -> String
    }

    /// Oldest first.
    let items: [Item]
    let replicasAway: [String]
}

extension BatchesCapability {
    private struct ListRequest: Codable {
        let kind: SiteList.Kind
        let user: UserIdentity
    }

    private struct WrittenItem: Codable {
        let id: String
        let createdAt: UInt64
        let json: String
    }

    private static let listQuestion = ReplicaQuestion<ListRequest, [WrittenItem]>("list", timeoutSeconds: 5)

    func registerLists(in registry: inout Registry) {
        registry.replicas.answer(Self.listQuestion) { request, peer in
            await items(request.kind, of: api.requester(request.user, at: peer)).map {
                WrittenItem(id: $0.position.id, createdAt: $0.position.createdAt, json: $0.json())
            }
        }
    }

    func list(_ kind: SiteList.Kind, for call: HTTPCall) async -> SiteList {
        let requester = api.requester(call)
        let own = await items(kind, of: requester)
        let others = await api.askReplicas(Self.listQuestion, ListRequest(kind: kind, user: requester.user))
        let theirs = others.answers.flatMap(\.answer).map { item in
            SiteList.Item(position: ListPosition(item.createdAt, item.id)) { item.json }
        }
        // An imported batch may be at two nodes.
        var ids: Set<String> = []
        let items = (own + theirs).filter { ids.insert($0.position.id).inserted }
        return SiteList(items: items.sorted { $0.position < $1.position }, replicasAway: others.away)
    }

    /// Those at this node.
    private func items(_ kind: SiteList.Kind, of requester: StoredObjectRequester) async -> [SiteList.Item] {
        guard let manager else { return [] }
        func item(_ job: BatchJob, json: @escaping @Sendable () -> String) -> SiteList.Item {
            SiteList.Item(position: ListPosition(job.manifest.createdAt, job.id), json: json)
        }
        switch kind {
        case .files(let purpose):
            let files = await manager.files.list(now: wallSeconds()) {
                requester.owns($0.owner) && (purpose == nil || purpose == $0.purpose)
            }
            return files.map { file in
                SiteList.Item(position: ListPosition(file.createdAt, file.id)) { JSONWriter.text(file.write) }
            }
        case .batches:
            let jobs = manager.batches.filter { requester.owns($0.manifest.owner) && manager.isShown($0) }
            return jobs.map { job in item(job) { JSONWriter.text(of: job.object) } }
        case .messageBatches:
            let jobs = manager.all.filter {
                requester.owns($0.manifest.owner) && $0.manifest.endpoint == MessageBatch.endpoint && manager.isShown($0)
            }
            return jobs.map { job in item(job) { MessageBatch(batch: job.object).json } }
        }
    }
}
