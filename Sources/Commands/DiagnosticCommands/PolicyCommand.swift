import API
import Backends
import BackendsSettings
import Base
import ClientCommands
import CommandLine
import Configuration
import Gossip
import NodeFolder
import OperatingSystem
import Selection

/// `meshnode check --policy --as USER --model M`: where a user's requests may run, and why not elsewhere.
enum PolicyCommand {
    static func run(_ invocation: Invocation) throws(CommandFailure) {
        guard let user = invocation.text(.asUser), let model = invocation.text(.policyModel) else {
            throw CommandFailure(
                exitCode: 2, message: "check --policy: specify the user and the model: --as USER --model M")
        }
        let body: [UInt8]
        if let path = invocation.positional(CommandSpecification.file) {
            if invocation.text(.node) != nil {
                throw CommandFailure(
                    exitCode: 2, message: "check --policy: FILE and --node are both given; allowed: one of them")
            }
            body = Array(JSONWriter.text(of: try report(path, user, model, invocation)).utf8)
        } else {
            var query = "model=\(percentEncoded(model))&as=\(percentEncoded(user))"
            if let domain = invocation.text(.domain) { query += "&domain=\(percentEncoded(domain))" }
            for group in invocation.list(.groups) ?? [] { query += "&group=\(percentEncoded(Names.normalized(group)))" }
            for name in invocation.list(.dataClass) ?? [] { query += "&class=\(percentEncoded(name))" }
            body = try NodeClient(invocation).get("/mesh/policy?\(query)")
        }
        let response = try decode(PolicyReport.self, body)
        Output.write(invocation.flag(.json) ? String(decoding: body, as: UTF8.self) + "\n" : response.text)
        if !response.allowed {
            throw CommandFailure(exitCode: 1, message: "by policy, requests of \(user) for \(model) are allowed nowhere")
        }
    }

    /// Evaluates the policy for the models in a node's configuration file.
    private static func report(
        _ path: String, _ user: String, _ model: String, _ invocation: Invocation
    ) throws(CommandFailure) -> PolicyReport {
        let configuration = try ConfigurationLoader.load(path)
        let entry =
            configuration.models.first { $0.id == model || $0.aliases.contains(model) }
            ?? configuration.models.first { $0.discovers([model]) }?.entry(for: model)
        let candidates = [entry].compactMap(\.self).map { configured in
            Candidate(
                node: NodeID(site: configuration.site, node: configuration.node), isLocal: true, nodeState: .alive,
                isDraining: false, variant: configured.variant(of: configuration), load: LiveLoad(),
                api: configuration.advertise.api)
        }
        guard !candidates.isEmpty else {
            let names = configuration.models.map(\.id)
            throw CommandFailure(
                exitCode: 2, message: "\(path) has no model \(Quoting.excerpt(model)); it has \(Quoting.list(names))")
        }
        let nowSeconds = wallSeconds()
        let identity = UserIdentity(
            described: user, domain: invocation.text(.domain),
            groups: (invocation.list(.groups) ?? []).map(Names.normalized),
            nowSeconds: nowSeconds)
        var needs = RequestNeeds(model: model)
        needs.user = RequestUser(identity)
        needs.nowSeconds = nowSeconds
        needs.data = try orFail(exitCode: 2) {
            try configuration.data.demands(
                of: identity, requested: invocation.list(.dataClass) ?? [], nowSeconds: nowSeconds)
        }
        return PolicyReport(
            model: candidates[0].variant.id, candidates: candidates, needs: needs,
            entryRefusal: configuration.entryRules.refusal(of: identity, nowSeconds: nowSeconds), known: configuration.data)
    }
}

extension PolicyReport {
    fileprivate var text: String {
        var lines = "\(user ?? "nobody") and \(model): " + (allowed ? "allowed\n" : "allowed nowhere\n")
        if !dataClasses.isEmpty { lines += "data classes: \(dataClasses.joined(separator: ", "))\n" }
        if let residency { lines += "data may go to: \(residency.joined(separator: ", "))\n" }
        var table = Table(["SITE", "NODE", "ALLOWED", "PATH", "DATA CLASSES", "ASSURANCE", "WHY"])
        for site in sites {
            table.add([
                site.site, site.node, site.allowed ? "yes" : "no", site.path ?? "-",
                site.dataClasses.isEmpty ? "-" : site.dataClasses.joined(separator: ", "), site.highAssurance ? "high" : "-",
                site.reason,
            ])
        }
        return "\(lines)\n\(table.text)"
    }
}
