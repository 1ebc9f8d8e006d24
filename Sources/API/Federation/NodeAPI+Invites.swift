import Base
import Transport

extension NodeAPI {
    /// `POST /mesh/federation/invites`: invites a site. The token is in the answer, this once.
    func inviteSite(_ call: HTTPCall) async throws(APIError) {
        let body: Range<Int>
        do throws(HTTPSyntaxError) {
            body = try await call.readBody(limit: InviteOrder.bodyBytes)
        } catch { throw APIError(error) }
        let order = try InviteOrder(json: Array(call.exchange.headBytes[body]))
        let authority = try authority()
        let made = try await authority.invite(order, by: call.actor)
        await call.json(
            JSONWriter.object {
                $0.field("token", made.token)
                $0.field("site", made.site)
                $0.field("nodes", made.nodes)
                $0.field("domains", made.domains)
                $0.field("expiresAt", Timestamp.text(seconds: UInt64(max(0, made.expiresAt))))
                $0.field("address", made.address)
            }, status: 201)
    }

    private func authority() throws(APIError) -> any Inviting {
        guard let authority = facts.inviting else {
            throw APIError(
                409, code: "not_an_authority",
                "this node is no registration authority (trust.issuer is not in its configuration); ask one that is")
        }
        return authority
    }

    /// `GET /mesh/federation/invites`.
    func listInvites(_ call: HTTPCall) async throws(APIError) {
        let open = try await authority().openInvitations()
        await call.json(
            JSONWriter.object {
                $0.key("invites")
                $0.array { list in for one in open { list.object { one.write(to: &$0) } } }
            })
    }

    /// `DELETE /mesh/federation/invites/{id}`.
    func withdrawInvite(_ call: HTTPCall) async throws(APIError) {
        let id = String(call.path.dropFirst("/mesh/federation/invites/".count))
        guard let gone = try await authority().withdraw(id, by: call.actor) else {
            throw APIError(404, code: "invite_not_found", "there is no invitation \(id.prefix(64)) that is good still")
        }
        await call.json(JSONWriter.object { gone.write(to: &$0) })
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
