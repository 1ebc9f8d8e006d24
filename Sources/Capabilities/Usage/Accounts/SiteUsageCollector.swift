import Base
import Configuration
import Gossip
import NodeCore
import OperatingSystem
import Routing
import Storage
import Transport

/// Adds up what the nodes of this site have served for other sites and received from them.
struct SiteUsageCollector {
    /// Whole days in UTC, counted from 1970. Two sites that ask at different moments thus get the same rows.
    struct Days: Codable {
        static let defaultCount: UInt64 = 30

        let first: UInt32
        let last: UInt32

        /// The days that a time range touches, up to today. All times are milliseconds since 1970, and `until` is exclusive.
        init(since: UInt64?, until: UInt64?, now: UInt64) {
            let length = AccountTables.dayMilliseconds
            let lastDay = min(until.map { max($0, 1) - 1 } ?? now, now) / length
            first = UInt32(clamping: since.map { $0 / length } ?? lastDay - min(lastDay, Self.defaultCount - 1))
            last = UInt32(clamping: lastDay)
        }

        static func text(of day: UInt32) -> String {
            String(Timestamp.text(milliseconds: UInt64(day) * AccountTables.dayMilliseconds).prefix(10))
        }
    }

    /// What one node contributes.
    private struct Part: Codable {
        var rows: [SiteUsage.Row] = []
        var problem: String?
    }

    let mesh: MeshShell
    let meshState: MeshState
    let accounts: AccountWriter

    /// The route on the mesh port. It takes `Days` and responds with a `Part`.
    private static let path: StaticString = "/meshnode/v1/site-usage"
    private static let maxRequestBytes = 256
    private static let maxResponseBytes = 32 << 20
    private static let maxRowsPerDirection = 50_000
    private static let timeoutSeconds = 8.0

    func collect(_ days: Days) async -> SiteUsage {
        let me = meshState.me
        let others = meshState.view.mesh.nodes.filter { $0.id.site == me.site && $0.id != me }
        let parts = await withTaskGroup(of: (node: NodeID, part: Part).self) { group in
            group.addTask { (me, await readPart(days)) }
            for node in others { group.addTask { (node.id, await fetchPart(days, from: node)) } }
            var parts: [(node: NodeID, part: Part)] = []
            for await part in group { parts.append(part) }
            return parts.sorted { $0.node < $1.node }
        }
        return SiteUsage(
            firstDay: Days.text(of: days.first), lastDay: Days.text(of: days.last),
            nodes: parts.map { SiteUsage.Node(node: "\($0.node)", problem: $0.part.problem) },
            rows: parts.flatMap(\.part.rows))
    }

    var route: MeshRoute {
        MeshRoute(Self.path, bodyLimit: Self.maxRequestBytes) { call in
            guard call.peer.siteName == meshState.me.site else {
                return .refusal(403, "other_site", "this route is only for nodes of the same site")
            }
            guard let days = JSONCoding.decode(Days.self, call.body) else {
                return .refusal(400, "bad_body", "invalid body: expected the first and the last day")
            }
            let body = await Task.detached { JSONCoding.encode(await readPart(days)) }.value
            return MeshResponse(200, "application/json", body ?? [])
        }
    }

    private func readPart(_ days: Days) async -> Part {
        var part = Part()
        for direction in SiteUsage.Direction.allCases {
            var query = UsageQuery(by: [.day, .peer], scope: direction == .served ? .served : .entered)
            query.isBetweenSites = true
            query.since = UInt64(days.first) * AccountTables.dayMilliseconds
            query.until = (UInt64(days.last) + 1) * AccountTables.dayMilliseconds
            query.limit = Self.maxRowsPerDirection + 1
            let sums: [UsageSum]
            do throws(StorageError) {
                sums = try await accounts.sums(query)
            } catch {
                mesh.log.error("the accounts cannot be read: \(error)")
                return Part(problem: "its accounts cannot be read: see its log")
            }
            guard sums.count <= Self.maxRowsPerDirection else {
                return Part(problem: "it has more than \(Self.maxRowsPerDirection) rows: ask for fewer days")
            }
            for sum in sums {
                guard let day = sum.names[0], let peer = sum.names[1] else { continue }
                part.rows.append(
                    SiteUsage.Row(day: day, site: String(peer.prefix { $0 != "/" }), direction: direction, sum: sum))
            }
        }
        return part
    }

    private func fetchPart(_ days: Days, from node: NodeView) async -> Part {
        guard node.state == .alive || node.state == .suspect, let address = node.identity?.mesh else {
            return Part(problem: "its state is \(node.state.rawValue): ask again once it is back")
        }
        let response: BufferedHTTPResponse
        do throws(TransportError) {
            response = try await mesh.post(
                Self.path, to: node.id, at: address, body: JSONCoding.encode(days) ?? [], limit: Self.maxResponseBytes,
                seconds: Self.timeoutSeconds)
        } catch { return Part(problem: "it does not answer: \(error.message)") }
        if response.status == 404 { return Part(problem: "its version does not support this query: upgrade it") }
        guard response.status == 200, let part = JSONCoding.decode(Part.self, response.body),
            part.rows.allSatisfy(Self.hasValidNames)
        else { return Part(problem: "it answered \(response.status), without valid rows") }
        return part
    }

    /// The console writes these names to CSV without quotes.
    private static func hasValidNames(_ row: SiteUsage.Row) -> Bool {
        Names.isLabel(row.day) && row.site.split(separator: ":").allSatisfy { Names.isFederation(String($0)) }
    }
}
