import API
import APITypes
import Base
import Gossip
import LocalModels
import NodeCore
import OperatingSystem
import Routing
import Selection
import Transport

extension OperationsCapability {
    func registerTopology(in registry: inout Registry) {
        registry.route(
            "topology", .get, "/mesh/topology", role: .viewer, handler: showTopology,
            .init(.mesh, "Sites, nodes, models and connections, as this node sees them", response: .topology))
    }

    private func showTopology(_ call: HTTPCall) async { await call.json(topology(now: call.worker.loop.now)) }

    /// `GET /mesh/topology`: the federation as this node sees it.
    package func topology(now: UInt64) -> String {
        let view = meshState.view
        let mesh = view.mesh
        return JSONWriter.object { root in
            root.field("federation", api.settings.federation)
            root.object("self") {
                $0.field("site", meshState.me.site)
                $0.field("node", meshState.me.node)
            }
            root.field("at", Timestamp.now)
            root.array("sites") { list in
                for (site, nodes) in bySite(mesh) {
                    list.object { entry in
                        entry.field("site", site)
                        entry.array("nodes") { inner in for node in nodes { describe(node, &inner, now: now) } }
                        entry.array("models") { inner in models(of: site, in: view, &inner) }
                    }
                }
            }
            root.array("linked") { list in for node in view.linked { describe(node, &list, now: now) } }
            root.array("federationLinks") { list in
                for status in meshState.federationLinks.statuses { describe(status, in: view, &list) }
            }
            root.array("links") { list in
                for node in mesh.nodes where node.id != meshState.me { link(node, &list, now: now) }
            }
        }
    }

    private func bySite(_ mesh: MeshView) -> [(String, [NodeView])] {
        Dictionary(grouping: mesh.nodes) { $0.id.site }.sorted { $0.key < $1.key }.map { ($0.key, $0.value) }
    }

    private func describe(_ node: NodeView, _ writer: inout JSONWriter, now: UInt64) {
        let isSelf = node.id == meshState.me
        writer.object {
            $0.field("node", node.id.node)
            $0.field("state", node.state.rawValue)
            $0.field("draining", node.identity?.draining ?? false)
            $0.field(of: node.identity?.maintenance)
            $0.field("generation", node.generation)
            $0.field("api", node.identity?.api)
            $0.field("mesh", node.identity?.mesh)
            // Only a node that accepts no inbound connections has relays.
            $0.field("via", orNull: node.identity?.via?.map(\.description))
            $0.field("version", node.identity?.software)
            $0.field("heardSecondsAgo", isSelf ? 0 : age(node.lastContactAt, now))
            $0.field("certificateExpires", node.identity.map { Timestamp.text(seconds: $0.certificateExpires) })
        }
    }

    /// Writes one entry per model, however many of the site's nodes have it: its best state, and the total load of the nodes in that state.
    private func models(of site: String, in view: RoutingView, _ writer: inout JSONWriter) {
        for id in view.models {
            guard let routes = view.routes[id] else { continue }
            let candidates = routes.candidates.filter { $0.node.siteName == site }
            guard let best = candidates.best else { continue }
            let loads = candidates.filter { $0.state == best.state }.map(routes.shownLoad).filter { $0.heard != 0 }
            func sum(_ number: (LiveLoad.Sample) -> Int) -> Int? {
                loads.isEmpty ? nil : loads.reduce(0) { $0 + number($1) }
            }
            writer.object {
                $0.field("id", id)
                $0.field("state", best.state.rawValue)
                $0.field("backend", best.variant.backend)
                $0.field("parent", best.variant.parent)
                if let retirement = candidates.retirement { $0.fields(of: retirement) }
                $0.field("slots", sum(\.slots))
                $0.field("running", sum(\.running))
                $0.field("waiting", sum(\.waiting))
                $0.field("waitCause", waitCause(of: routes, at: candidates, in: view)?.rawValue)
                $0.field("etaSeconds", best.variant.etaSeconds)
                $0.field("walltimeRemainingSeconds", best.variant.walltimeRemainingSeconds)
            }
        }
    }

    /// Why requests wait at the node with the longest queue.
    private func waitCause(of routes: ModelRoutes, at candidates: [Candidate], in view: RoutingView) -> WaitCause? {
        let longest = candidates.max { routes.shownLoad(of: $0).waiting < routes.shownLoad(of: $1).waiting }
        guard let longest, routes.shownLoad(of: longest).waiting > 0 else { return nil }
        return view.mesh[longest.node]?.load?.models.first { $0.id == routes.id }?.waitCause
    }

    private func link(_ node: NodeView, _ writer: inout JSONWriter, now: UInt64) {
        let isBlocked = meshState.blocks.current?.peer(node.id, nowSeconds: wallSeconds()) != nil
        let isUp = (node.state == .alive || node.state == .suspect) && !isBlocked
        writer.object {
            $0.field("from", api.entry)
            $0.field("to", "\(node.id.site)/\(node.id.node)")
            $0.field("state", isUp ? "up" : "down")
            $0.field("rttMilliseconds", node.roundTripSeconds.map { $0 * 1000 })
            $0.field("exchangedSecondsAgo", node.exchangedAt.map { age($0, now) })
        }
    }

    /// Writes a node of a linked federation, as reported by its gateway.
    private func describe(_ node: LinkedNode, _ writer: inout JSONWriter, now: UInt64) {
        writer.object {
            $0.field("federation", node.id.federation)
            $0.field("site", node.id.site)
            $0.field("node", node.id.node)
            $0.field("mesh", node.mesh)
            $0.field("models", node.models.map(\.id))
            $0.field("heardSecondsAgo", now > node.lastContactAt ? Double(now - node.lastContactAt) / 1e9 : 0)
        }
    }

    private func describe(_ status: LinkStatus, in view: RoutingView, _ writer: inout JSONWriter) {
        let taken = view.linked.filter { $0.id.federation == status.link.federation }.flatMap(\.models)
        writer.object {
            $0.field("federation", status.link.federation)
            $0.field("state", status.state.rawValue)
            $0.field("reason", status.problem?.reason)
            $0.field("advice", status.problem?.advice)
            $0.field("takes", Set(taken.map(\.id)).sorted())
            $0.field("offers", meshState.localModels.map(\.variant).filter(status.link.offers).map(\.id))
        }
    }

    func age(_ instant: Instant, _ now: UInt64) -> Double {
        now > instant.nanoseconds ? Double(now - instant.nanoseconds) / 1e9 : 0
    }
}

extension Schema {
    fileprivate static let topology: Schema = [
        "federation": .text, "self": ["site": .text, "node": .text], "at": .time,
        "sites": [
            [
                "site": .text,
                "nodes": [
                    [
                        "node": .text, "state": nodeState, "draining": .boolean, "maintenance": maintenance,
                        "generation": .integer,
                        "api": .maybe(.text),
                        "mesh": .maybe(.text), "via": .maybe([.text]), "version": .maybe(.text),
                        "heardSecondsAgo": .maybe(.number), "certificateExpires": .maybe(.time),
                    ]
                ],
                "models": [
                    [
                        "id": .text, "state": modelState, "backend": .text, "slots": .maybe(.integer),
                        "running": .maybe(.integer), "waiting": .maybe(.integer), "etaSeconds": .maybe(.number),
                        "walltimeRemainingSeconds": .maybe(.number), "parent": .maybe(.text),
                        "waitCause": .maybe(.enumeration(WaitCause.self)),
                    ]
                ],
            ]
        ],
        "linked": [.anything],
        "federationLinks": [
            [
                "federation": .text, "state": .enumeration(FederationLinkState.self), "reason": .maybe(.text),
                "advice": .maybe(.text), "takes": [.text], "offers": [.text],
            ]
        ],
        "links": [
            [
                "from": .text, "to": .text, "state": .word(["up", "down"]), "rttMilliseconds": .maybe(.number),
                "exchangedSecondsAgo": .maybe(.number),
            ]
        ],
    ]
}
