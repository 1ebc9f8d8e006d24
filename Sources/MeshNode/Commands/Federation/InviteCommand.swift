import Base
import Client
import Configuration
import Host
import Trust

/// `meshnode federation invite SITE`: creates an invitation token for a facility. Only the token goes to standard output.
enum InviteCommand {
    private struct InviteRequest: Encodable {
        var site: String
        var nodes: Int?
        var expiresInSeconds: Int64?
        var domains: [String]?
        var addsNodes: Bool
        var address: String?
    }

    private struct InviteResponse: Decodable {
        var token: String
        var site: String
        var nodes: Int
        var domains: [String]
        var expiresAt: String
    }

    static func run(_ invocation: Invocation) throws(CommandFailure) {
        let request = InviteRequest(
            site: invocation.positional(CommandSpecification.invitedSite) ?? "", nodes: invocation.integer(.nodes),
            expiresInSeconds: invocation.text(.expires).flatMap { Lifetime.seconds($0) },
            domains: invocation.list(.vouchedDomain),
            addsNodes: invocation.flag(.addNodes), address: invocation.text(.inviteAddress))
        let body = try NodeClient(invocation).post("/mesh/federation/invites", request)
        let created = try decode(InviteResponse.self, body)
        if let address = (try? InviteToken(created.token))?.address, WebAddress("https://\(address)")?.isLoopback == true {
            Output.note(
                "warning: the invitation names the loopback address \(address), which no other machine reaches: set listen.mesh or advertise.mesh, or give \(OptionSpecification.inviteAddress.name)"
            )
        }
        if invocation.flag(.json) { return Output.writeLine(body) }
        guard Names.isVisible(created.token) else {
            throw CommandFailure(exitCode: 1, message: "the node returned no valid token")
        }
        let count = created.nodes == 1 ? "one node" : "\(created.nodes) nodes"
        let domains = created.domains.isEmpty ? "no users" : "users of \(created.domains.joined(separator: ", "))"
        Output.note(
            "invites \(count) of \(Quoting.cut(created.site)), which may vouch for \(Quoting.cut(domains)), until \(Quoting.cut(created.expiresAt)); "
                + "give it to the facility over a confidential channel; there: meshnode federation join -")
        Output.write(created.token + "\n")
    }

    private struct InviteList: Decodable {
        struct Invite: Decodable {
            var id: String
            var site: String
            var nodes: Int
            var used: Int
            var createdBy: String
            var expiresAt: String
        }
        var invites: [Invite]
    }

    /// `meshnode federation invites [--withdraw ID]`: lists or withdraws open invitations.
    static func list(_ invocation: Invocation) throws(CommandFailure) {
        let client = try NodeClient(invocation)
        let path = "/mesh/federation/invites"
        if let id = invocation.text(.withdrawn) {
            let body = try client.get("\(path)/\(percentEncoded(id))", method: "DELETE")
            let withdrawn = try decode(InviteList.Invite.self, body)
            if invocation.flag(.json) { return Output.writeLine(body) }
            return Output.write("withdrew the invitation for \(Quoting.cut(withdrawn.site))\n")
        }
        let body = try client.get(path)
        if invocation.flag(.json) { return Output.writeLine(body) }
        var table = Table(["ID", "SITE", "NODES", "JOINED", "BY", "UNTIL"])
        for invite in try decode(InviteList.self, body).invites {
            table.add([
                invite.id, invite.site, "\(invite.nodes)", "\(invite.used)", invite.createdBy, invite.expiresAt,
            ])
        }
        Output.write(table.isEmpty ? "no invitation is open\n" : table.text)
    }
}
