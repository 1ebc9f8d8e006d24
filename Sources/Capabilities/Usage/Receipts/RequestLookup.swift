import API
import APITypes
import Base
import Gossip
import NodeCore
import OperatingSystem
import Routing
import Selection
import Storage
import Transport

/// Looks up past requests in this node's receipts and usage records, and queries the other nodes that handled them.
package struct RequestLookup {
    let mesh: MeshShell
    let meshState: MeshState
    let ring: ReceiptRing
    let accounts: AccountWriter
    let receipts: ReceiptStore?

    /// The mesh port route. It takes a request id and responds with a `LookupResponse`.
    private static let path: StaticString = "/meshnode/v1/request"
    private static let maxIDBytes = 64
    private static let maxResponseBytes = 4 << 20
    private static let queryTimeoutSeconds = 5.0
    /// Maximum number of other nodes to query for one request. No request involves more.
    private static let maximumNodesQueried = 8

    private struct LookupResponse: Codable {
        var accounts: [AccountRow]
        /// The receipt, as JSON text.
        var receipt: String?
        /// Absent from 0.5, whose reasons may be a server's words.
        var hasOwnReasons: Bool? = true
    }

    private var me: String { "\(meshState.me)" }

    // MARK: Querying other nodes

    func parts(of requestID: String) async throws(StorageError) -> [RequestPart] {
        let rows = try await accounts.rows(of: requestID)
        let receipt = try await receipt(of: requestID)
        guard !rows.isEmpty || receipt != nil else { return [] }
        var parts = [RequestPart(node: me, receipt: receipt, accounts: rows)]
        let names = rows.flatMap { [$0.entry, $0.server ?? ""] } + Self.attemptedNodes(receipt)
        let others = names.filter { $0 != me && !$0.isEmpty }.uniqued
        parts += await withTaskGroup(of: RequestPart.self) { group in
            for name in others.prefix(Self.maximumNodesQueried) { group.addTask { await fetchPart(name, for: requestID) } }
            var found: [RequestPart] = []
            for await part in group { found.append(part) }
            return found.sorted { $0.node < $1.node }
        }
        return parts
    }

    /// The nodes of this federation at which the request was attempted.
    private static func attemptedNodes(_ receipt: String?) -> [String] {
        guard let receipt, let decision = (try? Receipt(json: receipt.utf8))?.decision else { return [] }
        return decision.steps.indices.compactMap { number -> String? in
            let candidates = decision.among(number)
            guard let picked = decision.steps[number].picked, candidates.indices.contains(picked.index),
                candidates[picked.index].federation == nil
            else { return nil }
            return candidates[picked.index].name
        }
    }

    private func fetchPart(_ name: String, for requestID: String) async -> RequestPart {
        func missing(_ reason: String) -> RequestPart { RequestPart(node: name, problem: reason) }
        guard let node = meshState.view.mesh.nodes.first(where: { "\($0.id)" == name }) else {
            return missing(name.contains(":") ? "it belongs to another federation" : "it is not in the mesh any more")
        }
        guard node.state == .alive || node.state == .suspect, let address = node.identity?.mesh else {
            return missing("it is \(node.state.rawValue): ask again once it is back")
        }
        let response: BufferedHTTPResponse
        do throws(TransportError) {
            response = try await mesh.post(
                Self.path, to: node.id, at: address, fields: [("Content-Type", "text/plain")], body: Array(requestID.utf8),
                limit: Self.maxResponseBytes, seconds: Self.queryTimeoutSeconds)
        } catch { return missing("it cannot be queried: \(error.message)") }
        guard response.status == 200,
            let lookupResponse = JSONCoding.decode(LookupResponse.self, response.body)
        else {
            return missing(
                response.status == 404 ? "its version does not support this query" : "it answered \(response.status)")
        }
        let rows = lookupResponse.accounts.filter { $0.requestID == requestID && $0.isValid(between: name, and: me) }
        // Parse and re-encode the receipt, so that another node's text cannot alter the structure of our response.
        var parsed = lookupResponse.receipt.flatMap { try? Receipt(json: $0.utf8) }
        if lookupResponse.hasOwnReasons != true { parsed?.removeReasons() }
        let receipt = parsed?.requestID == requestID ? parsed?.json : nil
        guard !rows.isEmpty || receipt != nil else {
            return missing("it has no record of it: it refused the request before it ran, or the record has expired")
        }
        return RequestPart(node: name, receipt: receipt, accounts: rows)
    }

    // MARK: Serving queries

    var route: MeshRoute {
        MeshRoute(Self.path, bodyLimit: Self.maxIDBytes) { call in
            guard call.peer.federation == nil else {
                return .refusal(403, "other_federation", "this route is only for nodes of the federation")
            }
            let requestID = String(decoding: call.body, as: UTF8.self)
            do throws(StorageError) {
                let lookupResponse = try await lookUp(requestID, for: "\(call.peer)")
                guard let body = JSONCoding.encode(lookupResponse) else {
                    return .refusal(500, "internal", "cannot encode the response")
                }
                return MeshResponse(200, "application/json", body)
            } catch { return .refusal(503, "storage_unavailable", "the request history is temporarily unavailable") }
        }
    }

    /// Returns only the records between this node and the peer. The receipt goes only to a peer that ran the request, because it contains the
    /// loads that routing used.
    private func lookUp(_ requestID: String, for peer: String) async throws(StorageError) -> LookupResponse {
        let rows = try await accounts.rows(of: requestID).filter {
            $0.entry == peer && $0.server == me || $0.entry == me && $0.server == peer
        }
        guard rows.contains(where: { $0.server == peer }) else { return LookupResponse(accounts: rows) }
        return LookupResponse(accounts: rows, receipt: try await receipt(of: requestID))
    }

    private func receipt(of requestID: String) async throws(StorageError) -> String? {
        if let trail = ring.find(requestID: requestID) { return trail.receipt(meshState.choice).json }
        return try await receipts?.find(requestID: requestID)
    }
}

/// One node's record of a past request.
struct RequestPart: Sendable, Equatable {
    /// `site/node`.
    var node: String
    /// The routing receipt as JSON. The entry node retains it for a while.
    var receipt: String?
    /// The node's accounting rows, one for each node that ran the request.
    var accounts: [AccountRow] = []
    /// Why the node returned no record.
    var problem: String?
}
