import Configuration

/// How this site reaches Globus Compute, for all of its models with the backend `globusCompute`.
package struct GlobusComputeConfiguration: Equatable, Sendable {
    /// The confidential client that owns the tasks. Its identity must own the endpoints or be mapped at them.
    package var clientID: String
    /// The source of the client secret: exactly one of a file and an environment variable.
    package var secretFile: String?
    package var secretEnvironment: String?
    package var services = GlobusServicesConfiguration.initial
    /// Maximum requests in any ten seconds, counting submissions, polls and status checks. The service's limit is 20.
    package var requestsPerTenSeconds = 20
    /// How long an endpoint's status is cached. Each check uses a request from the budget.
    package var statusSeconds = 60.0
    /// The URL at which functions reach this node's API port, if it differs from `advertise.api`.
    package var callbackURL: String?
    /// The CA roots with which MeshNode's function verifies this node's certificate; nil for its system's.
    package var callbackCAFile: String?
    /// The proxy between the compute nodes and this node.
    package var callbackProxy: String?
    /// The source of the secret that FIRST's functions authenticate with (their `INTERNAL_STREAMING_SECRET`).
    package var internalSecretFile: String?
    package var internalSecretEnvironment: String?
    /// Other sites' endpoints that this node may submit to while their nodes are offline, if those sites offer it.
    package var direct: [DirectPeer] = []

    /// A site and the endpoints known to belong to it. Offers of other endpoints are ignored.
    package struct DirectPeer: Equatable, Sendable {
        package var site: String
        package var endpoints: [String]

        package init(site: String, endpoints: [String]) {
            self.site = site
            self.endpoints = endpoints
        }
    }
}

extension GlobusComputeConfiguration: ConfigurationSection {
    package static var initial: Self { Self(clientID: "") }
    package static let comment = "How this site reaches Globus Compute."

    package mutating func visit(_ table: SettingsTable) {
        table.text("clientId", &clientID) { $0.uuid() }
        table.file("secretFile", &secretFile)
        table.text("secretEnvironment", &secretEnvironment) { $0.environmentVariable() }
        table.section("services", &services)
        table.integer("requestsPerTenSeconds", &requestsPerTenSeconds, in: 1...1000)
        table.seconds("statusSeconds", &statusSeconds, in: 1...3600)
        table.text("callbackURL", &callbackURL) { $0.webAddress(allowsPath: false) }
        table.file("callbackCAFile", &callbackCAFile)
        table.text("callbackProxy", &callbackProxy) { $0.webAddress(schemes: ["http"], allowsPath: false) }
        table.file("internalSecretFile", &internalSecretFile)
        table.text("internalSecretEnvironment", &internalSecretEnvironment) { $0.environmentVariable() }
        table.objects("direct", &direct, initial: DirectPeer(site: "", endpoints: []), atMost: 64) { peer, table in
            table.text("site", &peer.site) { $0.label() }
            table.list("endpoints", &peer.endpoints, atLeast: 1, atMost: 256) { $0.uuid() }
        }
        guard let fields = table.reading else { return }
        Self.oneOf(fields, "secretFile", "secretEnvironment", isRequired: true)
        Self.oneOf(fields, "internalSecretFile", "internalSecretEnvironment", isRequired: false)
    }

    /// Checks that a secret is given in at most one of two ways, and in one if it is required.
    static func oneOf(_ fields: ConfigurationFields, _ first: String, _ second: String, isRequired: Bool) {
        switch (fields[first].isPresent, fields[second].isPresent) {
        case (true, true): fields[second].fail("conflicts with \(first); allowed: one of the two")
        case (false, false) where isRequired:
            fields[first].fail("is missing; allowed: \(first), a file, or \(second), a variable's name")
        default: break
        }
    }
}

/// A model behind a Globus Compute endpoint.
package struct GlobusComputeBackend: Equatable, Sendable {
    /// Which function runs there.
    package enum Style: String, CaseIterable, Sendable {
        case meshnode, first
    }

    package var endpoint: String
    package var style = Style.meshnode
    /// The UUID of the registered function; nil for MeshNode's function, which this node registers on demand.
    package var function: String?
    /// The inference server as seen from where the function runs; `unix:/path` too. For `style: "meshnode"`.
    package var serverURL: String?
    /// The environment variable on the endpoint that holds the server's key.
    package var serverKeyEnvironment: String?
    /// The path on the endpoint of the CA roots for the server's certificate.
    package var serverCAFile: String?
    /// For `style: "first"`: the server's port on its own machine.
    package var apiPort: Int?
    package var upstreamModel: String?
    package var slots: Int?
    package var deadlineSeconds = 3600.0
    /// How long a submitted task may take to reach an idle worker.
    package var startSeconds = 5.0
    package static let startSecondsRange = 1.0...600
    /// The endpoint's `max_idletime`.
    package var jobIdleSeconds = 120.0
    /// JSON objects for templated endpoints and engines.
    package var endpointConfig: String?
    package var resourceSpecification: String?
    package var userRuntime: String?
    package var status = Status()
    package var direct: Direct?
    /// The batch settings; nil disables batches.
    package var batch: Batch?

    /// How the model's state is determined, beyond the endpoint's own status.
    package struct Status: Equatable, Sendable {
        /// The UUID of a registered `status.py`. If nil and `isOn`, this node registers MeshNode's.
        package var function: String?
        /// The endpoint that runs it, if different, such as one on a login node.
        package var endpoint: String?
        package var isOn = false
        /// The function's arguments as JSON: scheduler, servers, jobs.
        package var order: String?
        package var intervalSeconds = 60.0
    }

    /// Permission for other sites' nodes to submit directly to the endpoint while this site's nodes are unreachable.
    package struct Direct: Equatable, Sendable {
        /// The sites whose nodes may submit.
        package var entrySites: [String]
        /// Maximum age of those nodes' copy of this site's rules.
        package var maxAgeSeconds = 300.0
    }

    package static let deadlineSecondsRange = 1.0...86_400.0
}

extension GlobusComputeBackend: ConfigurationSection {
    package static var initial: Self { Self(endpoint: "") }

    /// The values of `style`. `task` is another name for `meshnode`, and `job` stands for a `JobBackend`.
    private enum WrittenStyle: String, CaseIterable { case task, meshnode, first, job }

    package static func runsJobs(_ fields: ConfigurationFields) -> Bool {
        fields["style"].enumeration(WrittenStyle.self, default: .meshnode) == .job
    }

    package mutating func visit(_ table: SettingsTable) {
        table.order(first: ["endpoint", "style", "function"])
        table.custom("style", write: .text(style.rawValue)) { style = $0.holds(Style.first.rawValue) ? .first : .meshnode }
        table.written(if: style == .meshnode).object("server") { table in
            table.text("url", &serverURL) { $0.serverAddress() }
            table.text("keyEnvironment", &serverKeyEnvironment) { $0.environmentVariable() }
            table.text("caFile", &serverCAFile) { $0.string(length: 1...4096, allowed: "a path there") }
        }
        table.text("endpoint", &endpoint) { $0.uuid() }
        table.text("function", &function) { $0.uuid() }
        table.integer("apiPort", &apiPort, in: 1...65535)
        table.text("upstreamModel", &upstreamModel) { $0.string(length: 1...512, allowed: "a model's name") }
        table.integer("slots", &slots, in: 1...100_000)
        table.seconds("deadlineSeconds", &deadlineSeconds, in: Self.deadlineSecondsRange)
        table.written(if: startSeconds != Self.initial.startSeconds).seconds(
            "startSeconds", &startSeconds, in: Self.startSecondsRange)
        table.written(if: jobIdleSeconds != Self.initial.jobIdleSeconds)
            .seconds("jobIdleSeconds", &jobIdleSeconds, in: 1...31_536_000)
        table.json("endpointConfig", &endpointConfig)
        table.json("resourceSpecification", &resourceSpecification)
        table.json("userRuntime", &userRuntime)
        table.written(if: status.isOn).object("status", .optional) { status.visit($0) }
        table.section("direct", &direct)
        table.section("batch", &batch)
        if let fields = table.reading { check(fields) }
    }

    private func check(_ fields: ConfigurationFields) {
        let server = fields["server"]
        switch style {
        case .meshnode:
            if serverURL == nil {
                server.fail(
                    "is missing its url; allowed: server: { url: \"http://127.0.0.1:8000\" }, as seen from the function")
            }
            if fields["apiPort"].isPresent {
                fields["apiPort"].fail("belongs to style \"first\"; allowed: only with that style")
            }
        case .first:
            if apiPort == nil { fields["apiPort"].fail("is missing; allowed: the server's port, 1 to 65535") }
            if function == nil {
                fields["function"].fail("is missing; allowed: the UUID that FIRST's function is registered by")
            }
            if fields["direct"].isPresent {
                fields["direct"].fail(
                    "conflicts with style \"first\", whose function authenticates only to its own site; allowed: with ours")
            }
            if server.isPresent { server.fail("is of style \"meshnode\"; FIRST's function takes apiPort") }
        }
    }
}

extension GlobusComputeBackend.Status: ConfigurationSection {
    package static var initial: Self { Self() }

    package mutating func visit(_ table: SettingsTable) {
        isOn = true
        table.text("function", &function) { $0.uuid() }
        table.text("endpoint", &endpoint) { $0.uuid() }
        table.json("order", &order)
        table.seconds("intervalSeconds", &intervalSeconds, in: 5...3600)
    }
}

extension GlobusComputeBackend.Direct: ConfigurationSection {
    package static var initial: Self { Self(entrySites: []) }

    package mutating func visit(_ table: SettingsTable) {
        table.list("entrySites", &entrySites, atLeast: 1, atMost: 64) { $0.label() }
        table.seconds("maxAgeSeconds", &maxAgeSeconds, in: 1...86_400)
    }
}

/// A model's settings for batches on the site's own file system (FIRST's `/v1/batches`).
extension GlobusComputeBackend {
    package struct Batch: Equatable, Sendable {
        /// Which function runs the batches.
        package var style = Style.meshnode
        /// The function's UUID; nil for MeshNode's function, registered by this node.
        package var function: String?
        /// The endpoint that runs the batches, if it differs from the model's.
        package var endpoint: String?
        /// JSON object: template variables of that other endpoint.
        package var endpointConfig: String?
        /// The directories allowed for input and output. If empty, no batch runs.
        package var directories: [String] = []
        /// Maximum number of active batches per user.
        package var perUser = 2
    }
}

extension GlobusComputeBackend.Batch: ConfigurationSection {
    package static var initial: Self { Self() }

    package mutating func visit(_ table: SettingsTable) {
        table.choice("style", &style)
        table.text("function", &function) { $0.uuid() }
        table.text("endpoint", &endpoint) { $0.uuid() }
        table.json("endpointConfig", &endpointConfig)
        table.list("directories", &directories, atMost: 64) {
            $0.string(length: 2...4096, allowed: "an absolute path there, without . and ..", where: Self.isDirectory)
        }
        table.integer("perUser", &perUser, in: 1...1000)
        guard let fields = table.reading else { return }
        if style == .first, function == nil {
            fields["function"].fail("is missing; allowed: the UUID that FIRST's batch function is registered by")
        }
        if endpoint == nil, endpointConfig != nil {
            fields["endpointConfig"].fail("is set without endpoint; allowed: with another endpoint than the model's")
        }
    }

    private static func isDirectory(_ path: String) -> Bool {
        let parts = path.split(separator: "/")
        return path.hasPrefix("/") && !parts.isEmpty && !parts.contains("..") && !parts.contains(".")
            && path.unicodeScalars.allSatisfy { $0.value >= 32 && $0.value != 127 }
    }
}

extension ConfigurationCursor {
    /// A server's base URL, or a Unix socket's path, on another machine.
    func serverAddress() -> String {
        if case .string(let text) = value?.content, text.hasPrefix("unix:/"), text.utf8.count <= 108,
            Names.isVisible(text)
        {
            return text
        }
        return webAddress()
    }
}
