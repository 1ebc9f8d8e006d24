import API
import APITypes
import Base
import Membership
import OperatingSystem
import Transport

extension FederationCapability {
    func registerInvites(in registry: inout Registry) {
        registry.route(
            "invites", .get, "/mesh/federation/invites", role: .operate, handler: listInvites,
            .init(.federation, "List open invitations", response: .of(InvitationList.self)))
        registry.route(
            "invites", .post, "/mesh/federation/invites", role: .operate, handler: inviteSite,
            .init(
                .federation, "Invite a site", text: "Only this response contains the invitation.",
                body: .init(schema: .invitation, example: #"{"site":"site-c","nodes":2,"domains":["example.org"]}"#),
                response: .of(Invitation.self), status: 201))
        registry.route(
            "invite", .delete, "/mesh/federation/invites/{id}", role: .operate, handler: withdrawInvite,
            .init(.federation, "Withdraw an invitation", response: .of(OpenInvitation.self)))
    }

    /// `POST /mesh/federation/invites`: invites a site. The token is returned only in this response.
    func inviteSite(_ call: HTTPCall) async throws(APIError) {
        let body = try await call.body(limit: InviteRequest.maxBytes)
        let request = try InviteRequest(json: body)
        await call.respond(try await requireRegistrar().invite(request, by: call.actor), status: 201)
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
        await call.respond(InvitationList(invites: try await requireRegistrar().openInvitations()))
    }

    /// `DELETE /mesh/federation/invites/{id}`.
    func withdrawInvite(_ call: HTTPCall) async throws(APIError) {
        let id = String(call.path.dropFirst("/mesh/federation/invites/".count))
        guard let withdrawn = try await requireRegistrar().withdraw(id, by: call.actor) else {
            throw APIError(404, code: "invite_not_found", "there is no invitation \(id.prefix(64)) that is still valid")
        }
        await call.respond(withdrawn)
    }
}

extension Schema {
    fileprivate static let invitation: Schema = [
        "site": .text, "nodes": .optional(.count(InviteRequest.nodesRange)),
        "expiresInSeconds": .optional(.seconds(InviteRequest.expiresInSecondsRange)),
        "domains": .optional(.maybe([.text])),
        "addsNodes": .optional(.boolean), "address": .optional(.maybe(.text)),
    ]
}
