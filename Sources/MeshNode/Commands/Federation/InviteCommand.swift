import Base
import Trust

/// `meshnode federation invite SITE`: the token for a facility, alone on standard output.
enum InviteCommand {
    private struct Order: Encodable {
        var site: String
        var nodes: Int?
        var expiresInSeconds: Int64?
        var domains: [String]?
        var addsNodes: Bool
        var address: String?
    }

    private struct Answer: Decodable {
        var token: String
        var site: String
        var nodes: Int
        var domains: [String]
        var expiresAt: String
    }

    static func run(_ invocation: Invocation) throws(CommandFailure) {
        Signals.unblock()
        let order = Order(
            site: invocation.positional(CommandSpecification.invitedSite) ?? "", nodes: invocation.integer(.nodes),
            expiresInSeconds: invocation.text(.expires).flatMap { Lifetime.seconds($0) },
            domains: invocation.list(.vouchedDomain),
            addsNodes: invocation.flag(.addNodes), address: invocation.text(.inviteAddress))
        let body = try NodeClient(invocation).get(
            "/mesh/federation/invites", method: "POST", json: Array(try encode(order).utf8))
        let made = try decode(Answer.self, body)
        if let address = (try? InviteToken(made.token))?.address, WebAddress("https://\(address)")?.isLoopback == true {
            Output.note(
                "warning: the invitation names the loopback address \(address), which no other machine reaches: set listen.mesh or advertise.mesh, or give \(OptionSpecification.inviteAddress.name)"
            )
        }
        if invocation.flag(.json) { return Output.write(String(decoding: body, as: UTF8.self) + "\n") }
        guard Names.isVisible(made.token) else {
            throw CommandFailure(exitCode: 1, message: "the node made no token")
        }
        let count = made.nodes == 1 ? "one node" : "\(made.nodes) nodes"
        let domains = made.domains.isEmpty ? "no users" : "users of \(made.domains.joined(separator: ", "))"
        Output.note(
            "invites \(count) of \(Quoting.cut(made.site)), which may vouch for \(Quoting.cut(domains)), until \(Quoting.cut(made.expiresAt)); "
                + "give it to the facility by a channel that nobody else reads; there: meshnode federation join -")
        Output.write(made.token + "\n")
    }

    private struct Open: Decodable {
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

    /// `meshnode federation invites [--withdraw ID]`: those by which somebody may still join.
    static func list(_ invocation: Invocation) throws(CommandFailure) {
        Signals.unblock()
        let client = try NodeClient(invocation)
        let path = "/mesh/federation/invites"
        if let id = invocation.text(.withdrawn) {
            let body = try client.get("\(path)/\(percentEncoded(id))", method: "DELETE")
            let gone = try decode(Open.Invite.self, body)
            return Output.write(
                invocation.flag(.json)
                    ? String(decoding: body, as: UTF8.self) + "\n"
                    : "nobody joins \(Quoting.cut(gone.site)) by it any more\n")
        }
        let body = try client.get(path)
        if invocation.flag(.json) { return Output.write(String(decoding: body, as: UTF8.self) + "\n") }
        var table = Table(["ID", "SITE", "NODES", "JOINED", "BY", "UNTIL"])
        for invite in try decode(Open.self, body).invites {
            table.add([
                invite.id, invite.site, "\(invite.nodes)", "\(invite.used)", invite.createdBy, invite.expiresAt,
            ])
        }
        Output.write(table.isEmpty ? "no invitation is open\n" : table.text)
    }
}
