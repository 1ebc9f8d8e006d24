import APITypes
import Base
import ClientCommands
import CommandLine
import Configuration
import Membership
import NodeFolder
import OperatingSystem
import Transport
import Trust

/// `meshnode federation invite SITE`: creates an invitation token for a facility. Only the token goes to standard output.
package enum InviteCommand {
    private static let path = "/mesh/federation/invites"
    private static let maxNamedModels = 20

    private struct InviteRequest: Encodable {
        var site: String
        var nodes: Int?
        var expiresInSeconds: Int64?
        var domains: [String]?
        var addsNodes: Bool
        var address: String?
    }

    package static func run(_ invocation: Invocation, checks: any NodeChecks) throws(CommandFailure) {
        let client = try NodeClient(invocation)
        let port = try InvitingPort(invocation, at: client.node)
        let request = InviteRequest(
            site: invocation.positional(CommandSpecification.invitedSite) ?? "", nodes: invocation.integer(.nodes),
            expiresInSeconds: invocation.text(.expires).flatMap { Lifetime.seconds($0) },
            domains: invocation.list(.vouchedDomain),
            addsNodes: invocation.flag(.addNodes), address: invocation.text(.inviteAddress) ?? port?.newAddress?.description)
        // The node checks the request first, so that no port is opened for one that it refuses.
        let body = try client.post(path, request)
        let created = try decode(Invitation.self, body)
        guard Names.isVisible(created.token), let token = try? InviteToken(created.token) else {
            throw CommandFailure(exitCode: 1, message: "the node returned no valid token")
        }
        do throws(CommandFailure) { try port?.open(for: token, checks: checks) } catch {
            _ = try? client.get("\(path)/\(token.id)", method: "DELETE")
            throw CommandFailure(exitCode: error.exitCode, message: "\(error.message)\nno invitation was issued")
        }
        if WebAddress("https://\(token.address)")?.isLoopback == true {
            Output.note(
                "warning: the invitation names the loopback address \(token.address), which no other machine reaches: set listen.mesh or advertise.mesh, or give \(OptionSpecification.inviteAddress.name)"
            )
        }
        if invocation.flag(.json) { return Output.writeLine(body) }
        let count = created.nodes == 1 ? "one node" : "\(created.nodes) nodes"
        let domains = created.domains.isEmpty ? "no users" : "users of \(created.domains.joined(separator: ", "))"
        Output.note(
            "invites \(count) of \(Quoting.cut(created.site)), which may vouch for \(Quoting.cut(domains)), until \(Quoting.cut(created.expiresAt)); "
                + "give it to the facility over a confidential channel; there: meshnode federation join -")
        if let catalog = try? decode(CatalogResponse.self, client.get("/mesh/catalog")) { Output.note(offer(in: catalog)) }
        Output.write(created.token + "\n")
    }

    /// What the users of an invited site can use.
    private static func offer(in catalog: CatalogResponse) -> String {
        var open: [String] = []
        var restricted: [String] = []
        for model in catalog.models {
            // What a linked federation offers is not passed on.
            let places = model.sites.filter { $0.policy != "local" && !$0.site.contains(":") }
            if places.contains(where: { !$0.restricted }) {
                open.append(model.id)
            } else if !places.isEmpty {
                restricted.append(model.id)
            }
        }
        let conditional = restricted.isEmpty ? "" : "; if their access rules allow it, also \(names(restricted))"
        return "its users will be able to use \(open.isEmpty ? "no model" : names(open))\(conditional). "
            + "The setting offerModels of each node decides that, also for later models"
    }

    private static func names(_ models: [String]) -> String {
        let rest = models.count > maxNamedModels ? " and \(models.count - maxNamedModels) more" : ""
        return models.prefix(maxNamedModels).map { Quoting.cut($0) }.joined(separator: ", ") + rest
    }

    /// `meshnode federation invites [--withdraw ID]`: lists or withdraws open invitations.
    package static func list(_ invocation: Invocation) throws(CommandFailure) {
        let client = try NodeClient(invocation)
        if let id = invocation.text(.withdrawn) {
            let body = try client.get("\(path)/\(percentEncoded(id))", method: "DELETE")
            let withdrawn = try decode(OpenInvitation.self, body)
            if invocation.flag(.json) { return Output.writeLine(body) }
            return Output.write("withdrew the invitation for \(Quoting.cut(withdrawn.site))\n")
        }
        let body = try client.get(path)
        if invocation.flag(.json) { return Output.writeLine(body) }
        var table = Table(["ID", "SITE", "NODES", "JOINED", "BY", "UNTIL"])
        for invite in try decode(InvitationList.self, body).invites {
            table.add([
                invite.id, invite.site, "\(invite.nodes)", "\(invite.used)", invite.createdBy, invite.expiresAt,
            ])
        }
        Output.write(table.isEmpty ? "no invitation is open\n" : table.text)
    }
}
