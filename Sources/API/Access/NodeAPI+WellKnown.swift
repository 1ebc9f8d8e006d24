import Base
import Gossip
import Routing
import Storage
import Transport

/// How people log in at this node.
public struct LoginFacts: Sendable, Equatable {
    /// Of Globus Auth, `https://auth.globus.org`.
    public var authorizationServer: String
    /// The scope that a token for this node has.
    public var scope: String?
    /// Other sites have the same client, and with it the same scope.
    public var isShared: Bool
    /// The public client that `meshnode login` uses.
    public var nativeClientID: String?
    /// Globus authentication policies that a login must meet.
    public var policies: [String]

    public init(
        authorizationServer: String, scope: String? = nil, isShared: Bool = false, nativeClientID: String? = nil,
        policies: [String] = []
    ) {
        self.policies = policies
        self.authorizationServer = authorizationServer
        self.scope = scope
        self.isShared = isShared
        self.nativeClientID = nativeClientID
    }
}

extension NodeAPI {
    /// `GET /.well-known/meshnode`: what a client needs to know before it has a token. The scopes of the other sites are as
    /// their nodes tell in their signed records.
    func wellKnown(_ call: HTTPCall) -> String {
        let mesh = router.view.mesh
        let scopes = scopesBySite()
        return JSONWriter.object {
            $0.field("federation", facts.federation)
            $0.field("site", router.me.site)
            $0.field("node", router.me.node)
            $0.field("version", facts.software)
            $0.field("draining", mesh[router.me]?.identity?.draining ?? false)
            $0.field("cutOff", isCutOff(mesh))
            $0.field("dataRules", !facts.data.residency.isEmpty || !facts.data.assumed.isEmpty)
            $0.field("proof", call.exchange.query("challenge").flatMap { proof(for: $0, call) })
            $0.key("nodes")
            $0.array { list in
                for node in mesh.nodes {
                    guard let api = node.identity?.api else { continue }
                    list.object {
                        $0.field("site", node.id.site)
                        $0.field("node", node.id.node)
                        $0.field("api", api)
                    }
                }
            }
            $0.key("authentication")
            $0.object {
                $0.field(
                    "methods",
                    (facts.login == nil ? ["bearer"] : ["bearer", "globus"]) + (facts.issuers.isEmpty ? [] : ["openid"]))
                $0.key("issuers")
                $0.array { list in for issuer in facts.issuers { describe(issuer, &list) } }
                $0.field("authorizationServer", facts.login?.authorizationServer)
                $0.field("nativeClientId", facts.login?.nativeClientID)
                $0.field("session_required_policies", facts.login?.policies ?? [])
                $0.key("scopes")
                $0.array { list in
                    for entry in scopes {
                        list.object {
                            $0.field("site", entry.site)
                            $0.field("scope", entry.scope)
                            $0.field("apis", entry.apis)
                        }
                    }
                }
            }
        }
    }

    /// Whether this node knows of other nodes and reaches none of them.
    private func isCutOff(_ mesh: MeshView) -> Bool {
        let others = mesh.nodes.filter { $0.id != router.me && $0.state != .left }
        return others.isEmpty ? control.awaitsOthers : !others.contains { $0.state == .alive || $0.state == .suspect }
    }

    /// A wrong challenge is a guess of a token, and is audited like one.
    private func proof(for question: String, _ call: HTTPCall) -> String? {
        let proof = (authenticator as? AuthenticationChain)?.tokens.current.proof(for: question, api: facts.apiURL)
        if proof == nil {
            facts.audit?.record(
                .refusal, actor: clientAddress(call.exchange)?.host ?? "unknown", subject: "API: invalid_challenge",
                detail: "a client asked about a token that is not known here")
        }
        return proof
    }

    private func scopesBySite() -> [SiteScope] {
        var claims: [SiteScope] = []
        if let scope = facts.login?.scope {
            claims.append(SiteScope(site: router.me.site, scope: scope, apis: [facts.apiURL]))
        }
        for node in router.view.mesh.nodes where node.id != router.me {
            guard let identity = node.identity, let scope = identity.scope else { continue }
            // While a site is away its scope is still not another's.
            let isAway = node.state == .dead || node.state == .left
            claims.append(SiteScope(site: node.id.site, scope: scope, apis: isAway ? [] : [identity.api]))
        }
        return SiteScope.credible(
            claims, site: router.me.site, scope: facts.login?.scope, isShared: facts.login?.isShared ?? false)
    }

    /// `GET /.well-known/oauth-protected-resource` (RFC 9728 §3.2).
    func protectedResource() throws(APIError) -> String {
        let servers = [facts.login?.authorizationServer].compactMap(\.self) + facts.issuers.map(\.url)
        guard !servers.isEmpty else {
            throw APIError(404, code: "no_authorization_server", "this node takes static tokens and API keys only")
        }
        return JSONWriter.object {
            $0.field("resource", facts.apiURL)
            $0.field("authorization_servers", servers)
            if let scope = facts.login?.scope { $0.field("scopes_supported", [scope]) }
            $0.field("bearer_methods_supported", ["header"])
            $0.field("resource_name", "MeshNode \(facts.federation), site \(router.me.site)")
        }
    }
}

/// A scope with the nodes of one site that take tokens of it.
struct SiteScope: Equatable {
    let site: String
    let scope: String
    var apis: [String]

    /// Puts claims together. A node could claim another site's scope and be sent that site's tokens: a scope that several sites claim
    /// is left out, since nobody here can tell whose it is. The own scope is known; other sites have it too only where the
    /// configuration says that one client is shared.
    ///
    /// - Parameters:
    ///   - claims: each of one node, this node's own first; without an API of a node that is away.
    ///   - site: this node's.
    ///   - scope: this node's; nil: it has none.
    static func credible(_ claims: [SiteScope], site: String, scope: String?, isShared: Bool) -> [SiteScope] {
        var sites: [String: Set<String>] = [:]
        for claim in claims { sites[claim.scope, default: []].insert(claim.site) }
        var found: [SiteScope] = []
        for claim in claims {
            let isOwn = claim.scope == scope && (isShared || claim.site == site)
            guard !claim.apis.isEmpty, isOwn || sites[claim.scope]?.count == 1 else { continue }
            if let index = found.firstIndex(where: { $0.site == claim.site && $0.scope == claim.scope }) {
                for api in claim.apis where !found[index].apis.contains(api) { found[index].apis.append(api) }
            } else {
                found.append(claim)
            }
        }
        return found
    }
}
