import API
import APITypes
import AccessSettings
import Base
import Configuration
import Gossip
import Membership
import NodeCore
import OperatingSystem
import Routing
import Selection
import Transport
import Trust

extension AccessCapability {
    private struct Source: Hashable {
        let site: String
        let issuer: String
        let domain: String
    }

    func registerIssuers(in registry: inout Registry) {
        registry.route(
            "issuers", .get, "/mesh/issuers", role: .viewer, handler: listIssuers,
            .init(
                .policy, "Which OpenID providers each site uses for which domains, and which of them this node accepts",
                response: .of(IssuerList.self)))
    }

    private func listIssuers(_ call: HTTPCall) async throws(APIError) {
        let seen = namesSeen().sorted {
            ($0.key.site, $0.key.issuer, $0.key.domain) < ($1.key.site, $1.key.issuer, $1.key.domain)
        }
        let terms = configuration.vouchingTerms
        let rows = seen.map { source, count in
            let isOwn = source.site == meshState.me.site
            let admitted =
                isOwn
                ? [Vouching.any]
                : node.trust.ledger.admission(of: source.site)?.domains
                    ?? configuration.links.first { source.site.hasPrefix("\($0.link.federation):") }?.link.vouches
            let vouching = Vouching(site: source.site, isOwn: isOwn, admitted: admitted, terms: terms)
            let user = UserIdentity(
                subject: "\(source.issuer)#user", username: "user@\(source.domain)", domain: source.domain)
            var row = IssuerList.Row(site: source.site, issuer: source.issuer, domain: source.domain, namesSeen: count)
            row.accepted = source.domain == Vouching.any ? admitted != nil : vouching.refusal(of: user) == nil
            row.namesCount = row.accepted && vouching.seen(user).provesName
            row.subjectsCount = row.accepted && vouching.seen(user).provesSubject
            return row
        }
        await call.respond(IssuerList(issuers: rows))
    }

    /// What sites declare, and what their users have shown.
    private func namesSeen() -> [Source: Int] {
        var counts: [Source: Int] = [:]
        for node in meshState.view.mesh.nodes {
            for (issuer, domains) in node.catalog?.issuers ?? [:] {
                for domain in domains { counts[Source(site: node.id.siteName, issuer: issuer, domain: domain)] = 0 }
            }
        }
        for entry in access.names.names.entries where entry.isExclusive {
            let domain = entry.name.split(separator: "@").last?.lowercased() ?? ""
            counts[
                Source(site: entry.site, issuer: String(entry.subject.prefix { $0 != "#" }), domain: domain), default: 0] +=
                1
        }
        return counts
    }
}

extension IssuerList.Row: SchemaRefining {
    package static func refine(_ derived: Schema) -> Schema { derived.replacing(["namesSeen": .count(0...Int.max)]) }
}
