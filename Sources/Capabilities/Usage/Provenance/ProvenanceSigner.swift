import APITypes
import CLinux
import Gossip
import Membership
import NodeCore
import OperatingSystem
import Routing
import Storage
import Transport
import Trust

/// Signs provenance records of requests that ran here, for this node's users and for the requests' entry nodes. Asks other nodes to sign their
/// parts.
package struct ProvenanceSigner {
    let writer: ProvenanceWriter
    let trust: MeshTrust
    let mesh: MeshShell
    let meshState: MeshState

    /// The mesh port route. It takes a request id and responds with the signed record. Only the request's entry node may call it.
    static let path: StaticString = "/meshnode/v1/provenance"
    private static let queryTimeoutSeconds = 5.0

    var route: MeshRoute {
        MeshRoute(Self.path, bodyLimit: RequestRecord.idBytes) { call in
            do throws(ProvenanceFailure) {
                guard let row = try await find(String(decoding: call.body, as: UTF8.self), entry: call.peer),
                    let record = row.recordText
                else {
                    return .refusal(
                        404, "provenance_not_found", "no such request of yours ran here, or its record has expired")
                }
                return MeshResponse(200, "application/json", Array(try sign(record).utf8))
            } catch { return .refusal(503, "storage_unavailable", "provenance records are temporarily unavailable") }
        }
    }

    func requester(of requestID: String) async throws(ProvenanceFailure) -> String? {
        try await find(requestID, entry: writer.me)?.subject
    }

    func signedRecord(of requestID: String) async throws(ProvenanceFailure) -> String {
        guard let row = try await find(requestID, entry: writer.me) else {
            throw .notFound("\(writer.me) no longer has a record of the request \(requestID)")
        }
        var parts: [String] = []
        for name in row.nodes ?? ["\(writer.me)"] {
            if name != "\(writer.me)" {
                parts.append(try await fetchRecord(name, for: requestID))
            } else if let record = row.recordText {
                parts.append(try sign(record))
            }
        }
        guard let joined = SignedRecord.join(parts) else { throw .unavailable }
        return joined
    }

    private func find(_ requestID: String, entry: NodeID) async throws(ProvenanceFailure) -> ProvenanceStore.Row? {
        do throws(StorageError) {
            return try await writer.find(requestID, entry: entry)
        } catch {
            mesh.log.warnThrottled("provenance", "cannot read provenance records: \(error.message)")
            throw .unavailable
        }
    }

    private func sign(_ record: String) throws(ProvenanceFailure) -> String {
        do throws(TrustError) {
            return try SignedRecord.sign(record, by: trust.current, now: mesh_realtime_ns() / 1_000_000_000)
        } catch {
            mesh.log.warnThrottled("provenance", "a record cannot be signed: \(error.message)")
            throw .unavailable
        }
    }

    /// Fetches a signed record from another node.
    ///
    /// - Parameter name: the node that ran the request, or part of it.
    private func fetchRecord(_ name: String, for requestID: String) async throws(ProvenanceFailure) -> String {
        let site = String(name.prefix { $0 != "/" })
        guard !site.contains(":") else {
            throw .notFound("site \(site) ran the request and signs records only for nodes of its own federation")
        }
        guard let node = meshState.view.mesh.nodes.first(where: { "\($0.id)" == name }), let address = node.identity?.mesh,
            node.state == .alive || node.state == .suspect
        else { throw .unreachable(site: site) }
        let response: BufferedHTTPResponse
        do throws(TransportError) {
            response = try await mesh.post(
                Self.path, to: node.id, at: address, fields: [("Content-Type", "text/plain")], body: Array(requestID.utf8),
                limit: SignedRecord.bytes, seconds: Self.queryTimeoutSeconds)
        } catch { throw .unreachable(site: site) }
        switch response.status {
        case 200: return String(decoding: response.body, as: UTF8.self)
        case 404: throw .notFound("site \(site), which ran the request, has no record of it; the record may have expired")
        default: throw .unreachable(site: site)
        }
    }
}

/// Why a record is unavailable, permanently or for now.
enum ProvenanceFailure: Error, Codable, Sendable, Equatable {
    /// The node that ran the request, at this site, is unreachable.
    case unreachable(site: String)
    /// No record exists. The string explains why to the user.
    case notFound(String)
    /// This node cannot read its stored data, or cannot sign.
    case unavailable
}
