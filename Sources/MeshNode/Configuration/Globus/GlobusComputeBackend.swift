/// A model behind a Globus Compute endpoint.
struct GlobusComputeBackend: Equatable, Sendable {
    /// Which function runs there.
    enum Style: String, CaseIterable, Sendable {
        case meshnode, first
    }

    var endpoint: String
    var style = Style.meshnode
    /// UUID of the registered function; nil: ours, registered by this node when it has none yet.
    var function: String?
    /// The inference server as seen from where the function runs; `unix:/path` too. For `style: "meshnode"`.
    var serverURL: String?
    /// Environment variable there that holds the server's key.
    var serverKeyEnvironment: String?
    /// Path there of the roots for the server's certificate.
    var serverCAFile: String?
    /// For `style: "first"`: the server's port on its own machine.
    var apiPort: Int?
    var upstreamModel: String?
    var slots: Int?
    var deadlineSeconds = 3600.0
    /// How long a submitted task may take to reach an idle worker.
    var startSeconds = 5.0
    /// The endpoint's `max_idletime`.
    var jobIdleSeconds = 120.0
    /// JSON objects for templated endpoints and engines.
    var endpointConfig: String?
    var resourceSpecification: String?
    var userRuntime: String?
    var status = Status()
    var direct: Direct?
    /// nil: there are none.
    var batch: Batch?

    /// How the model's state is found beside the endpoint's own.
    struct Status: Equatable, Sendable {
        /// UUID of a registered `status.py`; nil with `isOn`: ours, registered by this node.
        var function: String?
        /// The endpoint that runs it, where it is another, such as one of a login node.
        var endpoint: String?
        var isOn = false
        /// Its order, JSON: scheduler, servers, jobs.
        var order: String?
        var intervalSeconds = 60.0
    }

    /// Consent that other sites' nodes submit to the endpoint themselves while this site's nodes cannot be reached.
    struct Direct: Equatable, Sendable {
        /// Sites whose nodes may.
        var entrySites: [String]
        /// How old this site's rules may be there.
        var maxAgeSeconds = 300.0
    }

    static let deadlineSecondsAllowed = 1.0...86_400.0
}

extension GlobusComputeBackend: ConfigurationSection {
    static var initial: Self { Self(endpoint: "") }

    mutating func visit(_ table: SettingsTable) {
        table.order(first: ["endpoint", "style", "function"])
        table.choice("style", &style)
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
        table.seconds("deadlineSeconds", &deadlineSeconds, in: Self.deadlineSecondsAllowed)
        table.written(if: startSeconds != Self.initial.startSeconds).seconds("startSeconds", &startSeconds, in: 1...600)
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
            if fields["apiPort"].isPresent { fields["apiPort"].fail("is of style \"first\"; allowed there only") }
        case .first:
            if apiPort == nil { fields["apiPort"].fail("is missing; allowed: the server's port, 1 to 65535") }
            if function == nil {
                fields["function"].fail("is missing; allowed: the UUID that FIRST's function is registered by")
            }
            if fields["direct"].isPresent {
                fields["direct"].fail(
                    "stands beside style \"first\", whose function proves itself to its own site only; allowed: with ours")
            }
            if server.isPresent { server.fail("is of style \"meshnode\"; FIRST's function takes apiPort") }
        }
    }
}

extension GlobusComputeBackend.Status: ConfigurationSection {
    static var initial: Self { Self() }

    mutating func visit(_ table: SettingsTable) {
        isOn = true
        table.text("function", &function) { $0.uuid() }
        table.text("endpoint", &endpoint) { $0.uuid() }
        table.json("order", &order)
        table.seconds("intervalSeconds", &intervalSeconds, in: 5...3600)
    }
}

extension GlobusComputeBackend.Direct: ConfigurationSection {
    static var initial: Self { Self(entrySites: []) }

    mutating func visit(_ table: SettingsTable) {
        table.list("entrySites", &entrySites, atLeast: 1, atMost: 64) { $0.label() }
        table.seconds("maxAgeSeconds", &maxAgeSeconds, in: 1...86_400)
    }
}

/// How batches on the site's own file system run for a model: FIRST's `/v1/batches`.
extension GlobusComputeBackend {
    struct Batch: Equatable, Sendable {
        /// Which function runs them.
        var style = Style.meshnode
        /// UUID that it is registered by; nil: ours, registered by this node.
        var function: String?
        /// The endpoint that runs them, where it is another than the model's own.
        var endpoint: String?
        /// JSON object: template variables of that other endpoint.
        var endpointConfig: String?
        /// Where input and output may be; none: anywhere that the endpoint's user can read and write.
        var directories: [String] = []
        /// Batches that one user may have under way.
        var perUser = 2
    }
}

extension GlobusComputeBackend.Batch: ConfigurationSection {
    static var initial: Self { Self() }

    mutating func visit(_ table: SettingsTable) {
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
            fields["endpointConfig"].fail("stands without endpoint; allowed: with another endpoint than the model's")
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
