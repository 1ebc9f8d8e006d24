import APITypes
import CommandLine
import Configuration
import OperatingSystem

/// `meshnode issuers`: which OpenID providers speak for which domains at a node.
package enum IssuersCommand {
    package static func run(_ invocation: Invocation) throws(CommandFailure) {
        let body = try NodeClient(invocation).get("/mesh/issuers")
        if invocation.flag(.json) { return Output.writeLine(body) }
        var table = Table(["SITE", "ISSUER", "DOMAIN", "NAMES SEEN", "RULES MATCH BY"])
        for row in try decode(IssuerList.self, body).issuers {
            table.add([row.site, row.issuer, row.domain, "\(row.namesSeen)", row.matchedBy])
        }
        Output.write(table.isEmpty ? "no site is known to use an OpenID provider\n" : table.text(.output))
    }
}

extension IssuerList.Row {
    /// The forms in which a rule can name its users.
    fileprivate var matchedBy: String {
        guard accepted else { return "refused" }
        let name = domain == "*" ? "eduPerson name" : "name"
        return (namesCount ? "\(name), " : "") + (subjectsCount ? "subject" : "subject with domain")
    }
}
