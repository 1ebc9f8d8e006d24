import API
import APITypes
import Base
import Configuration
import Membership
import NodeCore
import OperatingSystem
import Storage
import Transport

/// `/mesh/federation`: membership, and the actions of the federation's operator.
extension FederationCapability {
    func registerFederation(in registry: inout Registry) {
        registry.route(
            "federation", .get, "/mesh/federation", role: .viewer, handler: showFederation,
            .init(.federation, "Roots, members, admissions and revocations", response: .of(FederationResponse.self)))
        registry.route(
            "federationStatements", .post, "/mesh/federation/statements", role: .operate, handler: submitStatements,
            .init(
                .federation, "Submit statements signed by the federation's founder",
                body: .init(type: "text/plain", schema: .text), response: ["taken": .integer, "known": .integer]))
        registry.route(
            "federationRevoke", .post, "/mesh/federation/revoke", role: .operate, handler: revokeMember,
            .init(
                .federation, "Revoke a site, or one of its nodes",
                body: .init(
                    schema: ["site": .text, "node": .optional(.maybe(.text)), "reason": .text],
                    example: #"{"site":"site-b","node":null,"reason":"key lost"}"#),
                response: ["revoked": .boolean, "site": .text, "node": .maybe(.text)]))
        registry.route(
            "federationRenew", .post, "/mesh/federation/renew", role: .operate, handler: renewCertificate,
            .init(.federation, "Renew this node's certificate now", response: .of(RenewalResponse.self)))
        registry.route(
            "federationReach", .post, "/mesh/federation/reach", role: .operate, handler: reachNode,
            .init(
                .federation, "Contact another node at its new address",
                body: .init(schema: ["address": .text], example: #"{"address":"192.0.2.7:8201"}"#),
                response: ["reached": .boolean]))
    }

    /// Maximum size of a body of statements. One statement is at most 256 KiB, and a federation has many.
    private static let maxStatementsBytes = 8 << 20
    private static let maxRevocationBytes = 65_536
    private static let maxReachBytes = 1024

    private struct RevocationRequest: Decodable {
        var site: String
        var node: String?
        var reason: String
    }

    /// `GET /mesh/federation`.
    func showFederation(_ call: HTTPCall) async throws(APIError) {
        await call.respond(await trustService.describeFederation())
    }

    /// `POST /mesh/federation/statements`: signed statements, one per line.
    func submitStatements(_ call: HTTPCall) async throws(APIError) {
        let body = try await call.body(limit: Self.maxStatementsBytes)
        let tokens = body.split(whereSeparator: { $0 == UInt8(ascii: "\n") || $0 == UInt8(ascii: "\r") }).map(Array.init)
        guard !tokens.isEmpty else {
            throw APIError(400, code: "no_statements", "send the signed statements, one per line")
        }
        let imported = try await trustService.submitStatements(tokens)
        log.warning("\(imported) statements of the federation's operator brought by \(call.actor)")
        await call.json(#"{"taken":\#(imported),"known":\#(tokens.count - imported)}"#)
    }

    /// `POST /mesh/federation/revoke`: `{"site","node","reason"}`.
    func revokeMember(_ call: HTTPCall) async throws(APIError) {
        let body = try await call.body(limit: Self.maxRevocationBytes)
        guard let request = JSONCoding.decode(RevocationRequest.self, body) else {
            throw APIError(
                400, code: "invalid_json", #"send {"site":"NAME","node":"NAME" or null,"reason":"TEXT"}"#)
        }
        try await trustService.revoke(site: request.site, node: request.node, reason: request.reason)
        let subject = "\(request.site)\(request.node.map { "/\($0)" } ?? "")"
        audit.record(.operator, actor: call.actor, subject: subject, detail: "revocation: \(request.reason)")
        log.warning("revocation of \(subject) by \(call.actor): \(request.reason)")
        await call.json(
            JSONWriter.object {
                $0.field("revoked", true)
                $0.field("site", request.site)
                $0.field("node", request.node)
            })
    }

    /// `POST /mesh/federation/reach`: `{"address"}`.
    func reachNode(_ call: HTTPCall) async throws(APIError) {
        let body = try await call.body(limit: Self.maxReachBytes)
        guard let text = JSONCoding.decode([String: String].self, body)?["address"] else {
            throw APIError(400, code: "invalid_json", #"send {"address":"HOST:PORT"}"#)
        }
        guard let address = HostAndPort(text), address.port > 0 else {
            throw .invalidParameter("address", "\(Quoting.excerpt(text)) is not an address: expected HOST:PORT")
        }
        audit.record(.operator, actor: call.actor, subject: "node", detail: "contacts \(address)")
        try await trustService.reach(address)
        await call.json(#"{"reached":true}"#)
    }

    /// `POST /mesh/federation/renew`.
    func renewCertificate(_ call: HTTPCall) async throws(APIError) {
        let renewed = try await trustService.renewCertificate()
        log.info("renewal of this node's certificate by \(call.actor)")
        await call.respond(renewed)
    }
}
