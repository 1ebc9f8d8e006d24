import Base
import CLinux

/// `meshnode peers`: the nodes, the links from the one that is asked, and how long their certificates last.
enum PeersCommand {
    static func run(_ invocation: Invocation) throws(CommandFailure) {
        Signals.unblock()
        let body = try NodeClient(invocation).get("/mesh/topology")
        if invocation.flag(.json) { return Output.write(String(decoding: body, as: UTF8.self) + "\n") }
        let mesh = try decode(TopologyAnswer.self, body)
        Output.write(text(mesh, .output))
    }

    static func text(_ mesh: TopologyAnswer, _ palette: Palette) -> String {
        let now = Timestamp.seconds(mesh.at) ?? Int64(mesh_realtime_ns() / 1_000_000_000)
        var table = Table([
            "NODE", "STATE", "LINK", "ROUND TRIP", "LAST EXCHANGE", "VERSION", "CERTIFICATE ENDS IN", "MESH",
        ])
        for site in mesh.sites.leading({ $0.nodes.contains { $0.state != "alive" || $0.draining } }) {
            for node in site.nodes {
                let name = "\(site.site)/\(node.node)"
                let link = mesh.links.first { $0.to == name }
                let isSelf = site.site == mesh.own.site && node.node == mesh.own.node
                let end = node.certificateExpires.flatMap { Timestamp.seconds($0) }
                table.add(
                    [
                        name, node.draining ? "\(node.state), draining" : node.state, isSelf ? "self" : link?.state ?? "-",
                        short(link?.rttMilliseconds, unit: " ms"), short(link?.exchangedSecondsAgo, unit: " s ago"),
                        node.version ?? "-", end.map { Lifetime.text(seconds: $0 - now) } ?? "-", node.mesh ?? "-",
                    ], [1: Ink(state: node.draining ? "draining" : node.state), 2: link.flatMap { Ink(state: $0.state) }])
            }
        }
        table.mayOmitColumns = true
        return table.text(palette)
    }
}
