import APITypes
import Base
import CommandLine
import Configuration
import Findings
import OperatingSystem

/// `meshnode models`: lists the available models and where they run.
package enum ModelsCommand {
    package static func run(_ invocation: Invocation) throws(CommandFailure) {
        let client = try NodeClient(invocation)
        let body = try client.get(invocation.flag(.json) ? "/v1/models" : "/v1/models?all=true")
        if invocation.flag(.json) { return Output.writeLine(body) }
        var table = Table(["MODEL", "STATE", "CONTEXT", "SITES", "CAPABILITIES"])
        let response = try decode(ModelsResponse.self, body)
        for model in response.data.movingToFront({ TextStyle(state: $0.state) == .bad }) {
            let sites = model.sites.movingToFront { TextStyle(state: $0.state) == .bad }.map {
                $0.state == "running" ? $0.site : "\($0.site) (\($0.state))"
            }
            table.add([
                model.id, model.state, short(model.context_tokens),
                Width.columns == nil ? sites.joined(separator: ", ") : sites.listed,
                model.capabilities.joined(separator: ", "),
            ])
        }
        Output.write(table.isEmpty ? "no site currently offers a model\n" : table.text)
        Output.write(variants(of: response.data))
        var notes = response.data.compactMap { model in
            model.retires.map { Finding.warn("model", "\(model.id) retires on \($0)", model.successor.map { "use \($0)" }) }
        }
        let announced = Set(
            response.data.flatMap(\.sites).compactMap { site in site.maintenance.map { "\(Quoting.cut(site.site)): \($0)\n" }
            })
        if !announced.isEmpty { Output.write("\n" + announced.sorted().joined()) }
        // Without the required role, this request would be audited as a refusal.
        if response.role ?? "user" != "user" {
            notes = ((try? StatusCommand.findings(client)) ?? []).filter { $0.model != nil } + notes
        }
        if !notes.isEmpty { Output.write("\n" + notes.map { $0.text(.output) }.joined()) }
    }

    /// Leaves out the models that have one variant, of which nothing is known.
    private static func variants(of models: [ModelsResponse.Model]) -> String {
        var table = Table(["MODEL", "VARIANT", "REVISION", "DTYPE", "SITES"])
        for model in models {
            let variants = model.variants ?? []
            for variant in variants where variants.count > 1 || variant.revision != nil || variant.dtype != nil {
                let id = variant.default == true ? "\(variant.id) (default)" : variant.id
                table.add([model.id, id, variant.revision ?? "-", variant.dtype ?? "-", variant.sites.listed])
            }
        }
        return table.isEmpty ? "" : "\n" + table.text
    }
}

/// `meshnode peers`: lists the nodes, the queried node's links to them, and when their certificates expire.
package enum PeersCommand {
    package static func run(_ invocation: Invocation) throws(CommandFailure) {
        let body = try NodeClient(invocation).get("/mesh/topology")
        if invocation.flag(.json) { return Output.writeLine(body) }
        let mesh = try decode(TopologyResponse.self, body)
        Output.write(text(mesh, .output))
    }

    static func text(_ mesh: TopologyResponse, _ palette: Palette) -> String {
        let now = Timestamp.seconds(mesh.at) ?? Int64(wallSeconds())
        var table = Table([
            "NODE", "STATE", "LINK", "ROUND TRIP", "LAST EXCHANGE", "VERSION", "CERTIFICATE ENDS IN", "MESH",
        ])
        for site in mesh.sites.movingToFront({ $0.nodes.contains { $0.state != "alive" || $0.draining } }) {
            for node in site.nodes {
                let name = "\(site.site)/\(node.node)"
                let link = mesh.links.first { $0.to == name }
                let isSelf = site.site == mesh.responder.site && node.node == mesh.responder.node
                let end = node.certificateExpires.flatMap { Timestamp.seconds($0) }
                table.add(
                    [
                        name, node.draining ? "\(node.state), draining" : node.state, isSelf ? "self" : link?.state ?? "-",
                        short(link?.rttMilliseconds, unit: " ms"), short(link?.exchangedSecondsAgo, unit: " s ago"),
                        node.version ?? "-", end.map { Lifetime.text(seconds: $0 - now) } ?? "-", node.mesh ?? "-",
                    ],
                    [
                        1: TextStyle(state: node.draining ? "draining" : node.state),
                        2: link.flatMap { TextStyle(state: $0.state) },
                    ])
            }
        }
        table.mayOmitColumns = true
        return table.text(palette)
    }
}
