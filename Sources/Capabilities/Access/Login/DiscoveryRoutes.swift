import API
import APITypes
import Base
import Gossip
import NodeCore
import OperatingSystem
import Routing
import Storage
import Transport

extension AccessCapability {
    func registerDiscovery(in registry: inout Registry) {
        registry.route(
            "wellKnown", .get, "/.well-known/meshnode", role: nil, handler: showWellKnown,
            .init(
                .node, "What a client needs to know before it has a credential",
                query: [
                    .init(
                        name: "challenge",
                        text: "sent by `meshnode connect`; `proof` shows that the node knows a static token")
                ],
                response: .wellKnown))
        registry.route(
            "protectedResource", .get, "/.well-known/oauth-protected-resource", role: nil, handler: showProtectedResource,
            .init(
                .node, "The authorization servers that issue login tokens for this node (RFC 9728)",
                text: "Returns 404 if no login is configured.",
                response: ["resource": .text, "authorization_servers": [.text], "scopes_supported": .optional([.text])]))
    }

    /// `GET /.well-known/meshnode`: what a client needs to know before it has a token. Other sites' scopes come from their nodes' signed records.
    private func showWellKnown(_ call: HTTPCall) async {
        let mesh = meshState.view.mesh
        let scopes = scopesBySite()
        let json = JSONWriter.object {
            $0.field("federation", api.settings.federation)
            $0.field("site", meshState.me.site)
            $0.field("node", meshState.me.node)
            $0.field("version", api.settings.software)
            $0.field("draining", mesh[meshState.me]?.identity?.draining ?? false)
            $0.field("cutOff", isCutOff(mesh))
            $0.field("dataRules", !api.settings.data.residency.isEmpty || !api.settings.data.assumed.isEmpty)
            $0.field("proof", call.exchange.query("challenge").flatMap { proof(for: $0, call) })
            $0.array("nodes") { list in
                for node in mesh.nodes {
                    guard let api = node.identity?.api else { continue }
                    list.object {
                        $0.field("site", node.id.site)
                        $0.field("node", node.id.node)
                        $0.field("api", api)
                    }
                }
            }
            $0.object("authentication") {
                $0.field(
                    "methods",
                    (api.login == nil ? ["bearer"] : ["bearer", "globus"]) + (api.issuers.isEmpty ? [] : ["openid"]))
                $0.array("issuers") { list in for issuer in api.issuers { describe(issuer, &list) } }
                $0.field("authorizationServer", api.login?.authorizationServer)
                $0.field("nativeClientId", api.login?.nativeClientID)
                $0.field("session_required_policies", api.login?.policies ?? [])
                $0.objects("scopes", scopes) { item, entry in
                    item.field("site", entry.site)
                    item.field("scope", entry.scope)
                    item.field("apis", entry.apis)
                }
            }
        }
        await call.json(json)
    }

    /// One entry of `authentication.issuers` in `/.well-known/meshnode`.
    private func describe(_ issuer: OfferedIssuer, _ writer: inout JSONWriter) {
        let others = meshState.view.mesh.nodes.filter { $0.id != meshState.me }
        writer.object {
            $0.field("name", issuer.name)
            $0.field("title", issuer.title)
            $0.field("issuer", issuer.url)
            $0.field("scopes", issuer.scopes)
            $0.field("nativeClientId", issuer.nativeClientID)
            $0.field("nativePort", issuer.nativePort)
            $0.field("nativeRedirect", issuer.nativeRedirect.rawValue)
            $0.array("sites") { list in
                for site in Set([meshState.me.site] + issuer.sharedWith).sorted() {
                    let apis = others.filter { $0.id.site == site }.compactMap { $0.identity?.api }
                    list.object {
                        $0.field("site", site)
                        $0.field("scope", "openid")
                        $0.field("apis", (site == meshState.me.site ? [api.url] : []) + apis)
                    }
                }
            }
        }
    }

    /// Whether this node knows of other nodes and reaches none of them.
    private func isCutOff(_ mesh: MeshView) -> Bool {
        let others = mesh.nodes.filter { $0.id != meshState.me && $0.state != .left }
        return others.isEmpty ? api.readiness.awaitsOthers : !others.contains { $0.state == .alive || $0.state == .suspect }
    }

    /// Returns the proof for a token challenge. A wrong challenge is a token guess and is audited as one.
    private func proof(for challenge: String, _ call: HTTPCall) -> String? {
        let proof = access.authenticator.tokens.current.proof(for: challenge, api: api.url)
        if proof == nil {
            audit.record(
                .refusal, actor: api.clientAddress(call.exchange)?.host ?? "unknown", subject: "API: invalid_challenge",
                detail: "a client asked about an unknown token")
        }
        return proof
    }

    private func scopesBySite() -> [SiteScope] {
        var claims: [SiteScope] = []
        if let scope = api.login?.scope {
            claims.append(SiteScope(site: meshState.me.site, scope: scope, apis: [api.url]))
        }
        for node in meshState.view.mesh.nodes where node.id != meshState.me {
            guard let identity = node.identity, let scope = identity.scope else { continue }
            // An offline site still owns its scope.
            let isOffline = node.state == .dead || node.state == .left
            claims.append(SiteScope(site: node.id.site, scope: scope, apis: isOffline ? [] : [identity.api]))
        }
        return SiteScope.credibleClaims(
            claims, site: meshState.me.site, scope: api.login?.scope, isShared: api.login?.isShared ?? false)
    }

    /// `GET /.well-known/oauth-protected-resource` (RFC 9728 §3.2).
    private func showProtectedResource(_ call: HTTPCall) async throws(APIError) {
        let servers = [api.login?.authorizationServer].compactMap(\.self) + api.issuers.map(\.url)
        guard !servers.isEmpty else {
            throw APIError(404, code: "no_authorization_server", "this node accepts static tokens and API keys only")
        }
        let json = JSONWriter.object {
            $0.field("resource", api.url)
            $0.field("authorization_servers", servers)
            if let scope = api.login?.scope { $0.field("scopes_supported", [scope]) }
            $0.field("bearer_methods_supported", ["header"])
            $0.field("resource_name", "MeshNode \(api.settings.federation), site \(meshState.me.site)")
        }
        await call.json(json)
    }
}

/// A scope, and the nodes of one site that accept tokens with it.
struct SiteScope: Equatable {
    let site: String
    let scope: String
    var apis: [String]

    /// Merges the nodes' scope claims. A node could claim another site's scope to receive that site's tokens, so a scope claimed by several sites
    /// is dropped: its owner cannot be determined here. This node's own scope is trusted; other sites may share it only if the configuration says
    /// that the client is shared.
    ///
    /// - Parameters:
    ///   - claims: one per node, this node's first. An offline node's claim has no API URL.
    ///   - site: this node's site.
    ///   - scope: this node's scope, if it has one.
    static func credibleClaims(_ claims: [SiteScope], site: String, scope: String?, isShared: Bool) -> [SiteScope] {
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

extension Schema {
    fileprivate static let wellKnown: Schema = [
        "federation": .text, "site": .text, "node": .text, "version": .text, "draining": .boolean, "cutOff": .boolean,
        "dataRules": .boolean, "proof": .maybe(.text), "nodes": [["site": .text, "node": .text, "api": .text]],
        "authentication": [
            "methods": [.text], "authorizationServer": .maybe(.text), "scopes": [.anything],
            "session_required_policies": [.text],
            "issuers": [
                ["name": .text, "title": .text, "issuer": .text, "scopes": [.text], "nativeClientId": .maybe(.text)]
            ],
        ],
    ]
}
