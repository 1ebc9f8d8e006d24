import API
import APITypes
import Base
import OperatingSystem
import Transport

extension FederationCapability {
    func registerInvites(in registry: inout Registry) {
        registry.route(
            "invites", .get, "/mesh/federation/invites", role: .operate, handler: listInvites,
            .init(
                .federation, "List open invitations", response: ["invites": [.openInvitation]]))
        registry.route(
            "invites", .post, "/mesh/federation/invites", role: .operate, handler: inviteSite,
            .init(
                .federation, "Invite a site", text: "Only this response contains the invitation.",
                body: .init(schema: .invitation, example: #"{"site":"site-c","nodes":2,"domains":["example.org"]}"#),
                response: [
                    "token": .text, "site": .text, "nodes": .integer, "domains": [.text], "expiresAt": .time,
                    "address": .text,
                ], status: 201))
        registry.route(
            "invite", .delete, "/mesh/federation/invites/{id}", role: .operate, handler: withdrawInvite,
            .init(.federation, "Withdraw an invitation", response: .openInvitation))
    }

    /// `POST /mesh/federation/invites`: invites a site. The token is returned only in this response.
    func inviteSite(_ call: HTTPCall) async throws(APIError) {
        let body = try await call.body(limit: InviteRequest.maxBytes)
        let request = try InviteRequest(json: body)
        let created = try await requireRegistrar().invite(request, by: call.actor)
        await call.json(
            JSONWriter.object {
                $0.field("token", created.token)
                $0.field("site", created.site)
                $0.field("nodes", created.nodes)
                $0.field("domains", created.domains)
                $0.field("expiresAt", Timestamp.text(seconds: UInt64(max(0, created.expiresAt))))
                $0.field("address", created.address)
            }, status: 201)
    }

    private func requireRegistrar() throws(APIError) -> Registrar {
        guard let registrar = role.registrar else {
            throw APIError(
                409, code: "not_an_authority",
                "this node is not a registration authority (trust.issuer is not in its configuration); ask one that is")
        }
        return registrar
    }

    /// `GET /mesh/federation/invites`.
    func listInvites(_ call: HTTPCall) async throws(APIError) {
        let open = try await requireRegistrar().openInvitations()
        await call.json(
            JSONWriter.object {
                $0.objects("invites", open) { $1.write(to: &$0) }
            })
    }

    /// `DELETE /mesh/federation/invites/{id}`.
    func withdrawInvite(_ call: HTTPCall) async throws(APIError) {
        let id = String(call.path.dropFirst("/mesh/federation/invites/".count))
        guard let withdrawn = try await requireRegistrar().withdraw(id, by: call.actor) else {
            throw APIError(404, code: "invite_not_found", "there is no invitation \(id.prefix(64)) that is still valid")
        }
        await call.json(JSONWriter.object { withdrawn.write(to: &$0) })
    }
}

extension OpenInvitation {
    fileprivate func write(to writer: inout JSONWriter) {
        writer.field("id", id)
        writer.field("site", site)
        writer.field("nodes", nodes)
        writer.field("used", used)
        writer.field("createdBy", createdBy)
        writer.field("expiresAt", Timestamp.text(seconds: UInt64(max(0, expiresAt))))
    }
}

extension Schema {
    fileprivate static let openInvitation: Schema = [
        "id": .text, "site": .text, "nodes": .integer, "used": .integer, "createdBy": .text, "expiresAt": .time,
    ]

    fileprivate static let invitation: Schema = [
        "site": .text, "nodes": .optional(.count(InviteRequest.nodesRange)),
        "expiresInSeconds": .optional(.seconds(InviteRequest.expiresInSecondsRange)),
        "domains": .optional(.maybe([.text])),
        "addsNodes": .optional(.boolean), "address": .optional(.maybe(.text)),
    ]
}
