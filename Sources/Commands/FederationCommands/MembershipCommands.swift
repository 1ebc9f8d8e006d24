import Base
import ClientCommands
import CommandLine
import Configuration
import Membership
import OperatingSystem
import Transport
import Trust

/// `meshnode federation members`: lists the federation's members, their certificates, and revocations.
package enum MembersCommand {
    package static func run(_ invocation: Invocation) throws(CommandFailure) {
        let body = try NodeClient(invocation).get("/mesh/federation")
        if invocation.flag(.json) { return Output.writeLine(body) }
        let response = try decode(FederationResponse.self, body)
        var out = "federation \(Quoting.cut(response.federation)), seen from \(response.local.site)/\(response.local.node)\n"
        if let revoked = response.local.revoked { out += "! this node was revoked: \(Quoting.cut(revoked))\n" }
        var members = Table(["SITE", "NODE", "STATE", "CERTIFICATE UNTIL", "ISSUES", "BUNDLE", "STATEMENTS"])
        for member in response.members {
            members.add([
                member.site, member.node, member.state, member.certificateExpires ?? "-", member.issues ? "yes" : "no",
                member.bundle == response.bundle.serial ? "same" : "other",
                (member.ledger ?? "") == response.ledger ? "same" : "other",
            ])
        }
        out += "\n" + members.text
        if !response.revocations.isEmpty {
            var table = Table(["REVOKED", "SINCE", "FORGOTTEN", "REASON"])
            for entry in response.revocations {
                table.add([
                    entry.site + (entry.node.map { "/\($0)" } ?? ""), entry.revokedAt,
                    entry.node == nil ? "after a new invitation" : entry.expires, entry.reason,
                ])
            }
            out += "\n" + table.text
        }
        Output.write(out)
    }
}

/// `meshnode federation renew`: has a node renew its certificate now.
package enum RenewCommand {
    package static func run(_ invocation: Invocation) throws(CommandFailure) {
        let body = try NodeClient(invocation).get("/mesh/federation/renew", method: "POST", json: [])
        if invocation.flag(.json) { return Output.writeLine(body) }
        let renewed = try decode(RenewalResponse.self, body)
        Output.write(
            "renewed by \(Quoting.cut(renewed.issuedBy)), valid until \(Quoting.cut(renewed.certificateExpires))\n")
    }
}

/// `meshnode federation reach HOST:PORT`: has a node contact another at an address that it does not know.
package enum ReachCommand {
    package static func run(_ invocation: Invocation) throws(CommandFailure) {
        let text = invocation.positional(CommandSpecification.meshAddress) ?? ""
        guard let address = HostAndPort(text), address.port > 0 else {
            throw CommandFailure(
                exitCode: 2,
                message: "\(Quoting.excerpt(text)) is not an address: expected HOST:PORT, such as 192.0.2.7:8201")
        }
        let body = try NodeClient(invocation).post("/mesh/federation/reach", ["address": address.description])
        if invocation.flag(.json) { return Output.writeLine(body) }
        Output.write("a node answers at \(address); meshnode status shows it within seconds\n")
    }
}

/// `meshnode federation revoke SITE|SITE/NODE --reason TEXT`: revokes a site or node across the federation within seconds.
package enum RevokeCommand {
    private struct RevokeRequest: Encodable {
        var site: String
        var node: String?
        var reason: String
    }

    package static func run(_ invocation: Invocation) throws(CommandFailure) {
        let target = invocation.positional(CommandSpecification.member) ?? ""
        let parts = target.split(separator: "/", omittingEmptySubsequences: false).map(String.init)
        guard (1...2).contains(parts.count), parts.allSatisfy({ !$0.isEmpty }) else {
            throw CommandFailure(
                exitCode: 2, message: "\(Quoting.excerpt(target)) is not a site or node name; allowed: SITE or SITE/NODE")
        }
        guard let reason = invocation.text(.reason) else {
            throw CommandFailure(
                exitCode: 2, message: "federation revoke: --reason TEXT is missing: the reason, visible to all members")
        }
        let request = RevokeRequest(
            site: parts[0], node: parts.count > 1 ? parts[1] : nil, reason: reason)
        if let directory = invocation.text(.directory) {
            try revoke(request, directory, invocation)
        } else {
            _ = try NodeClient(invocation).post("/mesh/federation/revoke", request)
        }
        if invocation.flag(.json) { return Output.write(#"{"revoked":true}"# + "\n") }
        Output.write("revoked \(Quoting.cut(target)): its connections end and its certificates are refused everywhere\n")
    }

    /// Signs the revocation locally with the federation's issuer and submits it to the node, which propagates it.
    private static func revoke(_ request: RevokeRequest, _ directory: String, _ invocation: Invocation)
        throws(CommandFailure)
    {
        let client = try NodeClient(invocation)
        let response = try FederationResponse.fetch(client)
        let serial = response.decodedStatements.filter { $0.isAbout(site: request.site) }.map(\.serial).max() ?? 0
        let now = FederationAuthority.currentSeconds()
        let token = try orFail {
            let issuer = try Issuer(certificateFile: directory + "/issuer.pem", keyFile: directory + "/issuer.key")
            // No certificate can outlive its issuer.
            let revocation = Revocation(
                site: request.site, node: request.node, revokedAt: UInt64(max(0, now)),
                expires: UInt64(
                    max(issuer.certificate.notAfter, now + 1) + Int64(TrustConfiguration.maximumRenewalDays) * 86_400),
                reason: request.reason)
            return try issuer.sign(.revocation(revocation), now: now, previous: serial)
        }
        try client.submit(statements: [token])
    }
}
