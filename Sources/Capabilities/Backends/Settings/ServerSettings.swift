import Base
import Configuration
import Gossip
import OperatingSystem
import Scaling
import ServerProfiles

/// The server behind a model.
package enum BackendConfiguration: Equatable, Sendable {
    /// Any server that speaks the OpenAI API: vLLM, llama.cpp, SGLang and others.
    case openAI(OpenAIBackend)
    /// Such servers, run as jobs of Slurm or PBS. Behind an endpoint, it is written as `globusCompute` with the style `job`.
    case job(JobBackend)
    /// A function on a Globus Compute endpoint, next to an inference server.
    case globusCompute(GlobusComputeBackend)
    /// A simulated server that returns synthetic text labeled as such. `url` is its base URL.
    case simulated(url: String)
    /// A FIRST gateway, or one of its clusters.
    case first(FirstBackend)
}

package enum BackendKind: String, CaseIterable, Sendable {
    case openai, simulated, globusCompute, first, job
}

extension BackendConfiguration {
    package var kind: BackendKind {
        switch self {
        case .openAI: .openai
        case .globusCompute: .globusCompute
        case .simulated: .simulated
        case .first: .first
        case .job: .job
        }
    }

    package var isHosted: Bool { if case .openAI(let server) = self { server.isHosted } else { false } }

    var takesTasks: Bool {
        if case .first(let gateway) = self { gateway.version == 2 } else { kind == .openai || kind == .job }
    }

    package var needsGlobus: Bool { if case .job(let job) = self { job.endpoint != nil } else { kind == .globusCompute } }

    /// The `backend` of a model. Its `kind` decides which table reads the other fields.
    /// - Parameter path: the `path` to write; `ModelDataConfiguration` reads and holds it.
    package mutating func visit(_ table: SettingsTable, path: DataPath?) {
        if let fields = table.reading {
            self = Self.decode(
                fields["backend"], { $0 }, simulated: { .simulated(url: $0["url"].webAddress()) }, globusCompute: nil)
            return
        }
        table.object("backend") { table in
            table.order(first: ["path", "kind"])
            table.custom("path", write: path.map { .text($0.rawValue) }) { _ in }
            table.custom("kind", write: .text((needsGlobus ? .globusCompute : kind).rawValue)) { _ in }
            switch self {
            case .openAI(var server): server.visit(table)
            case .globusCompute(var globus): globus.visit(table)
            case .simulated(let url): table.custom("url", write: .text(url)) { _ in }
            case .first(var gateway): gateway.visit(table)
            case .job(var job): job.visit(table)
            }
        }
    }

    /// Reads a backend. A topology has its own variants: a simulated server's speed instead of its URL, and an emulated endpoint.
    ///
    /// - Parameters:
    ///   - wrap: converts a common backend to the caller's backend type.
    ///   - globusCompute: reads the caller's own form; returns nil if the fields are not in that form.
    package static func decode<Backend>(
        _ cursor: ConfigurationCursor, _ wrap: (BackendConfiguration) -> Backend,
        simulated: (ConfigurationFields) -> Backend, globusCompute: ((ConfigurationFields) -> Backend?)?
    ) -> Backend {
        cursor.object { fields in
            let kind = fields["kind"]
            if cursor.isPresent, let choice = BackendKind.allCases.first(where: { kind.holds($0.rawValue) }) {
                let hasJobs = choice == .globusCompute && GlobusComputeBackend.runsJobs(fields)
                checkPath(fields, kind: hasJobs ? .job : choice)
                switch choice {
                case .openai: return wrap(.openAI(OpenAIBackend.decode(fields)))
                case .simulated: return simulated(fields)
                case .globusCompute:
                    if let own = globusCompute?(fields) { return own }
                    return wrap(hasJobs ? .job(.decode(atEndpoint: fields)) : .globusCompute(.decode(fields)))
                case .first: return wrap(.first(FirstBackend.decode(fields)))
                case .job: return wrap(.job(JobBackend.decode(fields)))
                }
            } else {
                kind.refuse(allowed: #""openai", "globusCompute", "first", "simulated", "job""#)
            }
            // Without a kind the valid keys are unknown, so report only this error.
            fields.ignoreUnknown()
            return wrap(.openAI(OpenAIBackend(url: "http://localhost")))
        }
    }

    /// Validates a backend's `path`. The model's decoder reads its value.
    static func checkPath(_ fields: ConfigurationFields, kind: BackendKind) {
        guard fields["path"].isPresent, let path = fields["path"].enumeration(DataPath.self) else { return }
        if kind == .globusCompute, path != .globusCloud {
            fields["path"].fail(
                "found \(fields["path"].found), but every request goes through Globus Compute; allowed: \"globusCloud\"")
        }
    }

    package var upstreamModel: String? {
        switch self {
        case .openAI(let server): server.upstreamModel
        case .job(let job): job.upstreamModel
        case .globusCompute(let globus): globus.upstreamModel
        case .first(let gateway): gateway.upstreamModel
        case .simulated: nil
        }
    }
}

/// An inference server with the OpenAI API.
package struct OpenAIBackend: Equatable, Sendable {
    /// The base URL, `/v1` included.
    package var url: String
    /// The base URLs of further servers of the same model.
    package var otherURLs: [String] = []
    /// The query that a base URL was written with, by that URL.
    package var queries: [String: SecretQuery] = [:]
    /// The source of its API key, if any: a file (absolute path) or an environment variable.
    package var keyFile: String?
    package var keyEnvironment: String?
    /// The source of a bearer token that changes at run time, instead of a key: a file (absolute path) or a command.
    package var tokenFile: String?
    package var tokenCommand: TokenCommandConfiguration?
    package var tls = ServerTLS()
    /// The model's name at the server, if it differs from `id`.
    package var upstreamModel: String?
    /// Maximum concurrent requests of one server; nil to query it.
    package var slots: Int?
    /// Whether routes such as `/chat/completions` follow the URL as it is, without `/v1`.
    package var isExact = false
    /// Whether it is somebody else's service, at which each request may count.
    package var isHosted = false
    package var headers = HeaderSettings()

    package var urls: [String] { [url] + otherURLs }
}

extension OpenAIBackend: ConfigurationSection {
    package static var initial: Self { Self(url: "") }

    package mutating func visit(_ table: SettingsTable) {
        let written = urls.map { queries[$0]?.appended(to: $0) ?? $0 }
        var (one, several) = otherURLs.isEmpty ? (written.first, []) : (nil, written)
        table.text("url", &one) { $0.webAddressWithQuery() }
        table.list("urls", &several, atMost: ServerCount.limit, unique: true) { $0.webAddressWithQuery() }
        setURLs(one.map { [$0] } ?? several)
        table.flag("exactURL", &isExact)
        table.flag("hosted", &isHosted)
        headers.visit(table)
        table.file("keyFile", &keyFile)
        table.text("keyEnvironment", &keyEnvironment) { $0.environmentVariable() }
        table.file("tokenFile", &tokenFile)
        TokenCommandConfiguration.visit(&tokenCommand, table)
        tls.visit(table, urls: urls)
        table.text("upstreamModel", &upstreamModel) { $0.string(length: 1...512, allowed: "a model's name") }
        table.integer("slots", &slots, in: 1...100_000)
        guard let fields = table.reading else { return }
        if one == nil, several.isEmpty { _ = fields["url"].webAddressWithQuery() }
        if urls.uniqued != urls { fields["urls"].fail("has one address with several queries; allowed: each address once") }
        fields.allowOne(of: ["url", "urls"])
        fields.allowOne(of: ["keyFile", "keyEnvironment", "tokenFile", "tokenCommand"])
        if fields.holds("keyHeader"), keyFile ?? keyEnvironment ?? tokenFile == nil, tokenCommand == nil {
            fields["keyHeader"].fail("is set without a key; allowed: together with keyFile, or another source of a key")
        }
    }

    private mutating func setURLs(_ written: [String]) {
        let parts = written.map(SecretQuery.split)
        url = parts.first?.address ?? "http://localhost"
        otherURLs = parts.dropFirst().map(\.address)
        for (address, query) in parts { queries[address] = query }
    }
}

/// A program that writes a bearer token to its standard output.
package struct TokenCommandConfiguration: Equatable, Sendable {
    /// The program and its arguments, run without a shell.
    package var arguments: [String]
    /// How long a token stays valid.
    package var seconds = 600.0
    /// Environment variables passed to the program although they hold secrets.
    package var environment: [String] = []
}

extension TokenCommandConfiguration {
    /// Declares the command's fields, which are part of the backend's own object.
    static func visit(_ command: inout Self?, _ table: SettingsTable) {
        var (settings, arguments) = (command ?? Self(arguments: []), command?.arguments)
        table.order(last: ["tokenCommand", "tokenCommandSeconds", "tokenCommandEnvironment"])
        table.written(if: command != nil).seconds("tokenCommandSeconds", &settings.seconds, in: 1...86400)
        table.list("tokenCommandEnvironment", &settings.environment, atMost: 64) { $0.environmentVariable() }
        table.list("tokenCommand", &arguments, atLeast: 1, atMost: 64) {
            $0.string(length: 1...4096, allowed: "the program or an argument of it")
        }
        guard let fields = table.reading else { return }
        settings.arguments = arguments ?? []
        command = arguments == nil ? nil : settings
        for key in ["tokenCommandSeconds", "tokenCommandEnvironment"] where command == nil && fields[key].isPresent {
            fields[key].fail("is set without tokenCommand; allowed: only together with it")
        }
    }
}

/// A cluster behind a FIRST gateway.
package struct FirstBackend: Equatable, Sendable {
    /// The gateway's base URL, such as `https://first.example.org/resource_server`.
    package var url: String
    /// Empty for version 2.
    var cluster: String
    var framework: String
    var version = 1
    /// For version 2: the one deployment to use; nil lets the gateway choose.
    var deployment: String?
    /// The model's name at the gateway, if it differs from `id`.
    package var upstreamModel: String?
    /// Maximum concurrent requests; nil treats it like any server that reports no slot count.
    package var slots: Int?
    package var tls = ServerTLS()
    /// Maximum job duration at the cluster, in seconds. If nil, the remaining walltime is not reported.
    var walltimeSeconds: Double?
    /// The source of the token for this site's account: exactly one of these three.
    package var token: TokenClientConfiguration?
    package var tokenFile: String?
    package var tokenCommand: TokenCommandConfiguration?
    package var headers = HeaderSettings()
}

extension FirstBackend: ConfigurationSection {
    static let walltimeSecondsRange = 60.0...31_536_000.0
    package static var initial: Self { Self(url: "", cluster: "", framework: "") }

    package mutating func visit(_ table: SettingsTable) {
        table.text("url", &url) { $0.webAddress() }
        table.written(if: version != 1).integer("version", &version, in: 1...2)
        visitPlace(table)
        table.text("upstreamModel", &upstreamModel) { $0.string(length: 1...512, allowed: "a model's name") }
        table.integer("slots", &slots, in: 1...100_000)
        tls.visit(table, urls: [url])
        headers.visit(table)
        table.seconds("walltimeSeconds", &walltimeSeconds, in: Self.walltimeSecondsRange)
        table.section("token", &token)
        table.file("tokenFile", &tokenFile)
        TokenCommandConfiguration.visit(&tokenCommand, table)
        guard let fields = table.reading else { return }
        if !["token", "tokenFile", "tokenCommand"].contains(where: { fields[$0].isPresent }) {
            fields["token"].fail("is missing; allowed: an object { … }, or tokenFile or tokenCommand instead")
        }
        fields.allowOne(of: ["token", "tokenFile", "tokenCommand"])
    }

    /// Declares where the model is at the gateway, which each version names in its own way.
    private mutating func visitPlace(_ table: SettingsTable) {
        var cluster = version == 1 ? self.cluster : nil
        var framework = version == 1 ? self.framework : nil
        table.text("cluster", &cluster, Self.label)
        table.text("framework", &framework, Self.label)
        table.text("deployment", &deployment) {
            $0.string(length: 1...256, allowed: "a deployment of the gateway, such as sophia/openai/gpt-oss-120b") { name in
                name.utf8.allSatisfy { Names.isLetter($0) || Names.isDigit($0) || "-_./:~".utf8.contains($0) }
                    && name.first != "."
            }
        }
        guard let fields = table.reading else { return }
        self.cluster = cluster ?? (version == 1 ? Self.label(fields["cluster"]) : "")
        self.framework = framework ?? (version == 1 ? Self.label(fields["framework"]) : "")
        for key in version == 1 ? ["deployment"] : ["cluster", "framework", "walltimeSeconds"] where fields.holds(key) {
            fields[key].fail("is set for a gateway of version \(version); allowed: with version: \(version == 1 ? 2 : 1)")
        }
    }

    package var gatewayVersion: FirstGateway.Version {
        guard version == 1 else { return .two(deployment: deployment) }
        return .one(FirstGateway.Cluster(name: cluster, framework: framework, walltimeSeconds: walltimeSeconds))
    }

    private static func label(_ cursor: ConfigurationCursor) -> String {
        cursor.string(length: 1...128, allowed: "a name of the gateway's catalog (a-z, A-Z, 0-9, -, _, .)") { text in
            text.utf8.allSatisfy { Names.isLetter($0) || Names.isDigit($0) || "-_.".utf8.contains($0) }
                && text.utf8.contains { $0 != UInt8(ascii: ".") }
        }
    }
}

/// A Globus Auth client that obtains tokens with its own secret (OAuth 2.0 client credentials, RFC 6749 §4.4).
package struct TokenClientConfiguration: Equatable, Sendable {
    package var clientID: String
    /// The source of the secret: a file (absolute path) or an environment variable.
    package var secretFile: String?
    package var secretEnvironment: String?
    /// A scope of a single service. The token is selected by the service name in it.
    package var scope: String
    /// The base URL of Globus Auth, if not the default.
    package var authURL: String?

    /// The service that a scope belongs to, as Globus Auth names it in its responses: `ID` in
    /// `https://auth.globus.org/scopes/ID/NAME` and in `urn:globus:auth:scope:ID:NAME`; nil for other scopes.
    package static func resourceServer(ofScope scope: String) -> String? {
        guard !scope.contains(where: { $0 == " " || $0 == "[" }) else { return nil }
        if scope.hasPrefix("urn:globus:auth:scope:") {
            let parts = scope.split(separator: ":", omittingEmptySubsequences: false)
            return parts.count == 6 && !parts[4].isEmpty ? String(parts[4]) : nil
        }
        let parts = scope.split(separator: "/", omittingEmptySubsequences: false)
        guard scope.hasPrefix("https://"), parts.count == 6, parts[3] == "scopes", !parts[4].isEmpty else { return nil }
        return String(parts[4])
    }
}

extension TokenClientConfiguration: ConfigurationSection {
    package static var initial: Self { Self(clientID: "", scope: "") }

    package mutating func visit(_ table: SettingsTable) {
        table.text("clientId", &clientID) {
            $0.string(length: 1...256, allowed: "a client's id in visible ASCII", where: Names.isVisible)
        }
        table.file("secretFile", &secretFile)
        table.text("secretEnvironment", &secretEnvironment) { $0.environmentVariable() }
        table.text("scope", &scope) {
            $0.string(
                length: 1...1024, allowed: "a scope of one service such as https://auth.globus.org/scopes/UUID/action_all"
            ) { Names.isVisible($0) && Self.resourceServer(ofScope: $0) != nil }
        }
        table.text("authURL", &authURL) { $0.webAddress() }
        guard let fields = table.reading else { return }
        if secretFile == nil && secretEnvironment == nil {
            fields["secretFile"].fail("is missing; allowed: the path of a file, or secretEnvironment instead")
        }
        fields.allowOne(of: ["secretFile", "secretEnvironment"])
    }
}

extension ConfigurationFields {
    /// Records an error if more than one of these keys is present.
    func allowOne(of keys: [String]) {
        var first: String?
        for key in keys where self[key].isPresent {
            if let first {
                self[key].fail("conflicts with \(first); allowed: one of \(keys.joined(separator: ", "))")
            } else {
                first = key
            }
        }
    }
}
