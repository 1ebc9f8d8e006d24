import APITypes
import Base
import CommandLine
import Configuration
import Findings
import OperatingSystem

/// `meshnode status`: a one-screen overview, problems first. With `--without SITE`, shows the impact of losing that site.
package enum StatusCommand {
    package static func run(_ invocation: Invocation) throws(CommandFailure) {
        let client = try NodeClient(invocation)
        let body = try client.get("/mesh/topology")
        let mesh = try decode(TopologyResponse.self, body)
        if let site = invocation.text(.withoutSite) {
            let loss = try SiteLoss(mesh, site)
            return Output.write(invocation.flag(.json) ? try encode(loss) : loss.text)
        }
        let findings = try findings(client)
        if invocation.flag(.json) {
            // The node's response, with the findings as an additional field.
            let bodyText = String(decoding: body, as: UTF8.self).drop { $0 != "{" }.dropFirst()
            let findingsJSON = try encode(findings).dropLast()
            return Output.write("{\"findings\":\(findingsJSON),\(bodyText)\n")
        }
        Output.write(text(mesh, findings, .output, showsAllRows: invocation.flag(.wide)))
    }

    static func findings(_ client: NodeClient) throws(CommandFailure) -> [Finding] {
        try decode(HealthResponse.self, client.get("/mesh/health")).findings
    }

    /// - Parameter showsAllRows: whether to show all rows instead of one screenful.
    static func text(_ mesh: TopologyResponse, _ findings: [Finding], _ palette: Palette, showsAllRows: Bool = false)
        -> String
    {
        let maxRows = showsAllRows ? Int.max : 12
        let alive = mesh.sites.flatMap(\.nodes).filter { $0.state == "alive" }.count
        let load = ModelLoads(mesh.sites.flatMap(\.models))
        var out =
            "federation \(Quoting.cut(mesh.federation)), seen from \(mesh.responder.site)/\(mesh.responder.node): \(counted(mesh.sites.count, "site")), "
            + "\(counted(alive, "node")) alive, \(load.running) of \(load.slots) slots busy"
        out = out.wrapped(at: Width.columns).joined(separator: "\n") + "\n"
        out += findings.isEmpty ? "\(palette.paint("ok", .good))    nothing is wrong\n" : ""
        out += findings.prefix(maxRows).map { $0.text(palette) }.joined()
        if findings.count > maxRows { out += "      and \(findings.count - maxRows) more: --wide shows them all\n" }
        out += Finding.soleAuthority(in: mesh)?.text(palette) ?? ""
        let announced = mesh.sites.flatMap { site in
            site.nodes.compactMap { node in node.maintenance.map { "      \(site.site)/\(node.node): \($0)\n" } }
        }
        out += announced.prefix(maxRows).joined()
        out += (mesh.heavyUsers ?? []).lines.map { "      \($0)\n" }.joined()
        let parts = [
            out, sites(mesh, findings, palette, maxRows), models(mesh, findings, palette, maxRows), links(mesh, palette),
        ]
        return parts.filter { !$0.isEmpty }.joined(separator: "\n")
    }

    private static func links(_ mesh: TopologyResponse, _ palette: Palette) -> String {
        var table = Table(["LINK", "STATE", "TAKES", "OFFERS"])
        for link in mesh.federationLinks {
            // The reason for a link that is down stands in its finding.
            let reason = link.state == "down" ? nil : link.reason
            let state = link.state + (reason.map { ": \($0)" } ?? "")
            let models = [link.takes, link.offers].map { $0.isEmpty ? "-" : $0.listed }
            table.add([link.federation, state] + models, [1: TextStyle(state: link.state)])
        }
        return table.isEmpty ? "" : table.text(palette)
    }

    private static func sites(_ mesh: TopologyResponse, _ findings: [Finding], _ palette: Palette, _ maxRows: Int) -> String
    {
        var table = Table(["SITE", "NODES", "VERSION", "ROUND TRIP", "SLOTS BUSY", "WAITING"])
        let affected = Set(findings.map(\.site))
        for site in mesh.sites.movingToFront({ affected.contains($0.site) }).prefix(maxRows) {
            let names = Set(site.nodes.map { "\(site.site)/\($0.node)" })
            let roundTrip = mesh.links.filter { names.contains($0.to) && $0.state == "up" }.compactMap(\.rttMilliseconds)
                .min()
            let load = ModelLoads(site.models)
            let nodes = site.nodes.map { "\($0.node) \($0.draining ? "draining" : $0.state)" }
            let worst = site.nodes.lazy.compactMap { TextStyle(state: $0.draining ? "draining" : $0.state) }.first
            table.add(
                [
                    site.site, nodes.listed, Set(site.nodes.compactMap(\.version)).sorted().joined(separator: ", "),
                    site.site == mesh.responder.site ? "here" : short(roundTrip, unit: " ms"),
                    "\(load.running)/\(load.slots)",
                    waitingText(load.waiting, cause: load.waitCause),
                ], [1: worst])
        }
        return table.text(palette) + more(mesh.sites.count - maxRows, "meshnode peers")
    }

    private static func models(_ mesh: TopologyResponse, _ findings: [Finding], _ palette: Palette, _ maxRows: Int) -> String
    {
        let places = mesh.sites.flatMap { site in site.models.map { (site: site.site, model: $0) } }
        let byModel = Dictionary(grouping: places) { $0.model.id }.sorted { $0.key < $1.key }
        var table = Table(["MODEL", "SITES"])
        let affected = Set(findings.map(\.model))
        for (id, places) in byModel.movingToFront({ affected.contains($0.key) }).prefix(maxRows) {
            let sites = places.movingToFront { $0.model.state != "running" }.map { place in
                place.model.state == "running"
                    ? "\(place.site) \(short(place.model.running))/\(short(place.model.slots))"
                    : "\(place.site) \(place.model.state)"
            }
            let isRunning = places.contains { $0.model.state == "running" }
            table.add([id, sites.listed], [0: isRunning ? nil : places.first.flatMap { TextStyle(state: $0.model.state) }])
        }
        if table.isEmpty, mesh.federationLinks.contains(where: { !$0.takes.isEmpty }) { return "" }
        return table.isEmpty
            ? "no site currently offers a model\n" : table.text(palette) + more(byModel.count - maxRows, "meshnode models")
    }

    private static func more(_ count: Int, _ command: String) -> String {
        count > 0 ? "and \(count) more: \(command)\n" : ""
    }
}

/// The impact of losing a site.
struct SiteLoss: Encodable, Equatable {
    struct Model: Encodable, Equatable {
        var id: String
        /// The sites where the model would still run.
        var sites: [String]
        var slotsBefore: Int
        var slotsAfter: Int
    }

    var site: String
    /// The site's models, most affected first.
    var models: [Model]
    /// Requests currently running or queued at the site.
    var requests: Int
    /// Nodes that accept no inbound connections and have all their relays at this site.
    var cutOff: [String]

    init(_ mesh: TopologyResponse, _ name: String) throws(CommandFailure) {
        guard let lost = mesh.sites.first(where: { $0.site == name }) else {
            let known = mesh.sites.map(\.site).joined(separator: ", ")
            throw CommandFailure(
                exitCode: 2, message: "status: --without: found \(Quoting.excerpt(name)); allowed: \(known)")
        }
        site = name
        requests = lost.models.reduce(0) { $0 + ($1.running ?? 0) + ($1.waiting ?? 0) }
        let others = mesh.sites.filter { $0.site != name }
        models = Set(lost.models.map(\.id)).map { id -> Model in
            func slots(_ sites: [TopologyResponse.Site]) -> Int {
                ModelLoads(sites.flatMap(\.models).filter { $0.id == id }).slots
            }
            let remaining = others.filter { $0.models.contains { $0.id == id && $0.state == "running" } }
            return Model(id: id, sites: remaining.map(\.site), slotsBefore: slots(mesh.sites), slotsAfter: slots(others))
        }.sorted { ($0.sites.count, $0.id) < ($1.sites.count, $1.id) }
        cutOff = others.flatMap { site in
            site.nodes.filter { node in
                node.via.map { !$0.isEmpty && $0.allSatisfy { $0.hasPrefix("\(name)/") } } ?? false
            }.map { "\(site.site)/\($0.node)" }
        }
    }

    var text: String {
        var table = Table(["MODEL", "WOULD RUN AT", "SLOTS NOW", "SLOTS THEN"])
        for model in models {
            table.add(
                [
                    model.id, model.sites.isEmpty ? "no site" : model.sites.listed, "\(model.slotsBefore)",
                    "\(model.slotsAfter)",
                ])
        }
        var out = "without \(site): \(counted(requests, "request")) would be interrupted or restarted elsewhere\n"
        if !cutOff.isEmpty { out += "no node could reach \(cutOff.listed): only \(site) relays connections there\n" }
        return out + (table.isEmpty ? "it has no models\n" : "\n" + table.text)
    }
}

/// `meshnode history`: shows the state changes of nodes and models in the last week.
package enum HistoryCommand {
    package static func run(_ invocation: Invocation) throws(CommandFailure) {
        let query = [("site", invocation.text(.historySite)), ("model", invocation.text(.historyModel))]
            .compactMap { name, value in value.map { "\(name)=\(percentEncoded($0))" } }
        let body = try NodeClient(invocation).get("/mesh/history?" + query.joined(separator: "&"))
        if invocation.flag(.json) { return Output.writeLine(body) }
        var table = Table(["TIME", "NODE", "MODEL", "STATE", "WAS"])
        for change in try decode(HistoryResponse.self, body).changes {
            let state = change.state + (change.reason.map { ": \($0)" } ?? "")
            table.add(
                [change.at, "\(change.site)/\(change.node)", change.model ?? "-", state, change.was ?? "-"],
                [3: TextStyle(state: change.state)])
        }
        Output.write(table.isEmpty ? "no changes are recorded\n" : table.text(.output))
    }
}
