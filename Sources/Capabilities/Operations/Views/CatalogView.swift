import API
import Base
import Gossip
import NodeCore
import OperatingSystem
import Routing
import Selection
import Transport

extension OperationsCapability {
    func registerCatalog(in registry: inout Registry) {
        registry.route(
            "catalog", .get, "/mesh/catalog", role: .viewer, handler: showCatalog,
            .init(.mesh, "The variants of each model, and the sites that offer them", response: .catalog))
        registry.route(
            "load", .get, "/mesh/load", role: .viewer, handler: showLoad,
            .init(.mesh, "The load of each model, as known to this node", response: .load))
    }

    private func showCatalog(_ call: HTTPCall) async { await call.json(catalog(now: call.worker.loop.now)) }

    private func showLoad(_ call: HTTPCall) async { await call.json(load(now: call.worker.loop.now)) }

    /// `GET /mesh/catalog`: each model's variants and their sites.
    func catalog(now: UInt64) -> String {
        let view = meshState.view
        return JSONWriter.object { root in
            root.field("at", Timestamp.now)
            root.array("models") { list in
                for id in view.models {
                    guard let routes = view.routes[id] else { continue }
                    list.object { entry in
                        entry.field("id", id)
                        entry.array("sites") { inner in
                            for candidate in routes.candidates { describe(candidate, view.mesh, &inner, now: now) }
                        }
                    }
                }
            }
        }
    }

    private func describe(_ candidate: Candidate, _ mesh: MeshView, _ writer: inout JSONWriter, now: UInt64) {
        let node = mesh[candidate.node]
        let variant = candidate.variant
        writer.object {
            $0.field("site", candidate.node.siteName)
            $0.field("node", candidate.node.node)
            $0.field("state", candidate.state.rawValue)
            $0.field("stateReason", variant.stateReason)
            $0.field("etaSeconds", variant.etaSeconds)
            $0.field("startsFor", variant.start?.sites ?? [])
            $0.field("kept", variant.start?.isKept ?? false)
            $0.field("backend", variant.backend)
            $0.field("directFor", variant.direct?.entrySites ?? [])
            $0.field("aliases", variant.aliases)
            $0.field("contextTokens", variant.contextTokens.value)
            $0.field("capabilities", variant.capabilities.value ?? [])
            $0.field("withdrawn", variant.withdrawnCapabilities.names)
            if let probe = variant.probe { $0.object("probe") { describe(probe, &$0) } }
            $0.field("parent", variant.parent)
            $0.field("policy", variant.policy)
            $0.field("restricted", variant.isRestricted)
            $0.field("highAssurance", variant.highAssurance)
            $0.field("dataClasses", variant.dataClasses)
            $0.field("path", variant.path?.rawValue)
            $0.fields(of: variant.retirement)
            $0.field(of: node?.identity?.maintenance)
            $0.object("version") {
                $0.field("generation", node?.catalogVersion?.generation)
                $0.field("sequence", node?.catalogVersion?.sequence)
            }
            $0.field("ageSeconds", candidate.isLocal ? 0 : node.map { age($0.lastContactAt, now) })
            fact("repository", variant.repository, &$0)
            fact("revision", variant.revision, &$0)
            fact("dtype", variant.dtype, &$0)
            fact("engine", variant.engine, &$0)
            fact("engineVersion", variant.engineVersion, &$0)
            $0.object("provenance") {
                $0.field("contextTokens", variant.contextTokens.provenance.rawValue)
                $0.field("capabilities", variant.capabilities.provenance.rawValue)
            }
        }
    }

    private func describe(_ probe: ProbeResults, _ writer: inout JSONWriter) {
        writer.field("passed", probe.passed.map(\.rawValue))
        writer.field("faults", probe.faults.map(\.rawValue))
        if let weights = probe.weights { writer.field("weights", weights) }
        writer.object("promptTokens") { for (name, count) in probe.promptTokens.sorted(by: <) { $0.field(name, count) } }
    }

    private func fact(_ name: String, _ fact: Fact<String>, _ writer: inout JSONWriter) {
        writer.object(name) {
            $0.field("value", fact.value)
            $0.field("provenance", fact.provenance.rawValue)
        }
    }

    /// `GET /mesh/load`: each model's load, as known to this node.
    private func load(now: UInt64) -> String {
        let view = meshState.view
        return JSONWriter.object { root in
            root.field("at", Timestamp.now)
            root.array("sites") { list in
                for node in view.mesh.nodes {
                    let isSelf = node.id == meshState.me
                    list.object { entry in
                        entry.field("site", node.id.site)
                        entry.field("node", node.id.node)
                        entry.field("ageSeconds", isSelf ? 0 : node.loadReceivedAt.map { age($0, now) })
                        entry.array("models") { inner in loads(of: node, in: view, &inner) }
                    }
                }
            }
        }
    }

    private func loads(of node: NodeView, in view: RoutingView, _ writer: inout JSONWriter) {
        for id in view.models {
            guard let routes = view.routes[id], let candidate = routes.candidates.first(where: { $0.node == node.id }) else {
                continue
            }
            let sample = routes.shownLoad(of: candidate)
            guard sample.heard != 0 else { continue }
            let reported = node.load?.models.first { $0.id == id }
            writer.object {
                $0.field("id", id)
                $0.field("state", candidate.state.rawValue)
                $0.field("parent", candidate.variant.parent)
                $0.field("slots", sample.slots)
                $0.field("running", sample.running)
                $0.field("waiting", sample.waiting)
                $0.field("waitCause", sample.waiting > 0 ? reported?.waitCause?.rawValue : nil)
                $0.field("tokensPerSecond", reported?.tokensPerSecond)
                $0.field("queueSeconds", reported?.queueSeconds)
                $0.field("timeToFirstTokenSeconds", reported?.timeToFirstTokenSeconds)
                $0.field("walltimeRemainingSeconds", reported?.walltimeRemainingSeconds)
                $0.field("lentNodeHours", reported?.servers?.lentNodeHours)
            }
        }
    }
}

extension Schema {
    fileprivate static let catalog: Schema = [
        "at": .time,
        "models": [
            [
                "id": .text,
                "sites": [
                    [
                        "site": .text, "node": .text, "state": modelState, "stateReason": .maybe(.text), "backend": .text,
                        "aliases": [.text], "contextTokens": .maybe(.integer), "capabilities": [.text],
                        "policy": .maybe(.text), "restricted": .boolean, "retires": .maybe(.text),
                        "successor": .maybe(.text),
                        "maintenance": maintenance, "withdrawn": [.text], "probe": .optional(.probeResults),
                        "parent": .maybe(.text),
                        "version": ["generation": .maybe(.integer), "sequence": .maybe(.integer)],
                        "ageSeconds": .maybe(.number),
                    ]
                ],
            ]
        ],
    ]

    fileprivate static let load: Schema = [
        "at": .time,
        "sites": [
            [
                "site": .text, "node": .text, "ageSeconds": .maybe(.number),
                "models": [
                    [
                        "id": .text, "state": .text, "slots": .integer, "running": .integer, "waiting": .integer,
                        "tokensPerSecond": .maybe(.number), "queueSeconds": .maybe(.number),
                        "timeToFirstTokenSeconds": .maybe(.number), "walltimeRemainingSeconds": .maybe(.number),
                        "lentNodeHours": .maybe(.number), "parent": .maybe(.text),
                        "waitCause": .maybe(.enumeration(WaitCause.self)),
                    ]
                ],
            ]
        ],
    ]
}
