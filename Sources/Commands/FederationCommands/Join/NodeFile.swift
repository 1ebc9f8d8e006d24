import BackendsSettings
import Base
import ClientCommands
import Configuration
import Glibc
import NodeFolder
import OperatingSystem
import Transport

/// The configuration file that `join` writes. It is small and commented, serves the detected models, and explains what is missing.
struct NodeFile {
    var federation: String
    var site: String
    var node: String
    var addresses: NodeAddresses
    var seeds: [String]
    var relays: [String] = []
    var proxy: ProxyConfiguration?
    var detected: DetectedServices
    /// SHA-256 of the operator's first token.
    var operatorDigest: String
    var offersModels = true
    /// Whether this is the first node, which admits the others.
    var isAuthority = false
    /// Whether it is the node of `meshnode share`, which certifies its own API and follows its servers' lists.
    var isShared = false

    /// Renders JSON5. Relative paths are resolved against the file's folder.
    func render() -> String {
        var out = ConfigurationWriter()
        let origin = "The node \(node) of the site \(site) in the federation \(federation)."
        out.comment(isShared ? "The node of meshnode share. After a change, run meshnode reload." : origin)
        out.comment("meshnode check validates this file. For every field, see \(ManualPage.configuration).")
        out.object(nil) { out in
            out.field("federation", .text(federation))
            out.field("site", .text(site))
            out.field("node", .text(node))
            renderAddresses(&out)
            renderTrust(&out)
            renderUsers(&out)
            renderGlobus(&out)
            renderModels(&out)
        }
        return out.text
    }

    private func renderAddresses(_ out: inout ConfigurationWriter) {
        out.line()
        out.comment("Listen addresses: api for this site's users, mesh for other nodes (allow inbound TCP to that port).")
        out.object("listen") { out in
            out.field("api", .text(addresses.api.description))
            out.field("mesh", .text(addresses.mesh.description))
        }
        if addresses.advertisedAPI != nil || addresses.advertisedMesh != nil {
            out.object("advertise") { out in
                out.field("api", addresses.advertisedAPI.map { .text($0) })
                out.field("mesh", addresses.advertisedMesh.map { .text("https://\($0)") })
            }
        }
        if addresses.api.isLoopback {
            out.comment("To offer the API beyond this machine, listen on another address and give it a certificate:")
            out.comment("tls: { certificateFile: \"api.pem\", keyFile: \"api.key\" },")
        } else if isShared {
            out.comment("The node certifies its API itself, by a root that can vouch for this machine's names only.")
            out.field("tls", .json(JoinFolder.apiRootSettings))
        } else {
            out.comment("The API port presents the node's own certificate, which chains to the federation's root (ca.pem);")
            out.comment("use a publicly trusted one if users connect from elsewhere.")
            out.object("tls") { out in
                out.field("certificateFile", .text("node.pem"))
                out.field("keyFile", .text("node.key"))
            }
        }
        out.line()
        out.comment("Nodes to contact to join the mesh.")
        out.field("seeds", .texts(seeds))
        if !relays.isEmpty {
            out.comment("This site accepts no inbound connections: these nodes relay them, and cannot read them.")
            out.field("carriers", .texts(relays))
        }
        out.settings(of: proxy) { $1.section("proxy", &$0) }
    }

    private func renderTrust(_ out: inout ConfigurationWriter) {
        out.line()
        out.comment("Trusted roots and this node's own certificate. The certificate renews itself while the node runs.")
        out.object("trust") { out in
            out.field("caFile", .text("ca.pem"))
            out.field("certificateFile", .text("node.pem"))
            out.field("keyFile", .text("node.key"))
            guard isAuthority else { return }
            out.comment(
                "This node admits other nodes to the federation (meshnode federation invite), and renews their certificates."
            )
            out.object("issuer") { out in
                out.field("certificateFile", .text("issuer.pem"))
                out.field("keyFile", .text("issuer.key"))
            }
        }
        out.field("stateDirectory", .text("state"))
    }

    private func renderUsers(_ out: inout ConfigurationWriter) {
        out.line()
        out.comment("Who may call this node's API. The operator's static token is in operator.token: keep it secret.")
        out.comment(
            "To let this site's users in, run meshnode users add, or see \(ManualPage.access).")
        out.comment("Users of other sites need nothing here.")
        out.list("tokens", [operatorDigest]) { out, digest in
            out.field("name", .text("operator"))
            out.field("role", .text("operator"))
            out.field("sha256", .text(digest))
        }
    }

    private func renderGlobus(_ out: inout ConfigurationWriter) {
        guard let client = detected.globusClient else { return }
        out.line()
        out.comment("Credentials for Globus were found in the environment (see \(ManualPage.globus)):")
        out.comment("globusCompute: { clientId: \"\(client.id)\", secretEnvironment: \"\(client.secretVariable)\" },")
    }

    private func renderModels(_ out: inout ConfigurationWriter) {
        out.line()
        out.comment("Whether users of the federation's other sites may use this node's models, also later ones.")
        out.field(NodeConfiguration.offerModelsKey, .boolean(offersModels))
        out.comment("A model's own policy, \"local\" or \"federation\", overrides that;")
        out.comment(
            "access: { … } says who may use it (see \(ManualPage.access)); slots bounds how many requests run at once.")
        out.comment("meshnode add writes an entry for a service, or for a model that runs as jobs (see \(ManualPage.add)).")
        if isShared {
            out.comment(
                "discover is a pattern for the models that the server lists, now or later (see \(ManualPage.models)).")
        }
        for server in detected.servers where server.models == nil && !isShared {
            out.comment("\(server.url): \(server.problem ?? "its models are not known"). It is offered like this:")
            for line in Self.lines(of: ModelEntry(.id("MODEL"), url: server.url)) { out.comment(line) }
        }
        out.lines("models", entries.flatMap(Self.lines))
    }

    private static func lines(of entry: ModelEntry) -> [String] { "\(entry.json5),".split(separator: "\n").map(String.init) }

    private var entries: [ModelEntry] {
        guard !isShared else { return detected.servers.map(\.url).uniqued.map { ModelEntry(.discover("*"), url: $0) } }
        let offered = Self.models(detected)
        return offered.map { model in
            var entry = ModelEntry(.id(model.id), url: model.url)
            // Ollama accepts a name without this tag, and its users leave it out.
            let short = model.id.hasSuffix(":latest") ? String(model.id.dropLast(":latest".count)) : ""
            if !short.isEmpty, !offered.contains(where: { $0.id == short }) {
                entry.more = [Setting("aliases", .texts([short]))]
            }
            return entry
        }
    }

    /// Each model once, from the first server that has it.
    static func models(_ detected: DetectedServices) -> [(id: String, url: String)] {
        var seen: Set<String> = []
        return detected.servers.flatMap { server in
            (server.models ?? []).filter { seen.insert($0).inserted }.map { (id: $0, url: server.url) }
        }
    }
}
