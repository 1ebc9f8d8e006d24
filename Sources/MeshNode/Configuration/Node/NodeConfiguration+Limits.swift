/// How much a node takes on.
struct LimitConfiguration: Equatable, Sendable {
    /// The longest request body.
    var bodyBytes = 33_554_432
    /// Bodies held for replay, of all requests together.
    var heldBodiesBytes = 536_870_912
    /// Client connections open at once.
    var connections = 10_000
    /// Requests that wait for a slot, per model.
    var queueRequests = 256
    /// The longest wait for a slot.
    var queueSeconds = 30.0
    /// Models under way of being started for other sites' users.
    var startsForOthers = 4

    static let queueRequestsAllowed = 0...100_000
    static let queueSecondsAllowed = 0.0...3600.0
}

/// How long a node waits, in seconds.
struct TimeoutConfiguration: Equatable, Sendable {
    /// For a whole request head.
    var headSeconds = 15.0
    /// For each part of a request body.
    var bodySeconds = 60.0
    /// Between two requests of a kept connection.
    var idleSeconds = 75.0
    /// For a client to take what is written.
    var writeSeconds = 60.0
    /// For a connection to a server or node.
    var connectSeconds = 5.0
    /// For the first byte of a server's answer.
    var firstByteSeconds = 300.0
    /// Between two parts of a server's answer.
    var stallSeconds = 300.0
    /// For a model that is being started, where the client sets no deadline.
    var startSeconds = 60.0
    /// After which a client that waits for a stream of such a model gets a comment, and then again after each.
    var streamKeepAliveSeconds = 15.0
    /// Between two signs of life on a link to another node: less than half of the time after which proxies cut silent ones.
    var linkKeepAliveSeconds = 25.0
}

/// How servers are watched, in seconds.
struct HealthConfiguration: Equatable, Sendable {
    var intervalSeconds = 2.0
    var timeoutSeconds = 5.0
}

extension LimitConfiguration: ConfigurationSection {
    static var initial: Self { Self() }

    mutating func visit(_ table: SettingsTable) {
        table.integer("bodyBytes", &bodyBytes, in: 1024...1_073_741_824)
        table.integer("heldBodiesBytes", &heldBodiesBytes, in: 1024...1_099_511_627_776)
        table.integer("connections", &connections, in: 1...1_000_000)
        table.integer("queueRequests", &queueRequests, in: Self.queueRequestsAllowed)
        table.seconds("queueSeconds", &queueSeconds, in: Self.queueSecondsAllowed)
        table.integer("startsForOthers", &startsForOthers, in: 0...1000)
        guard let fields = table.reading else { return }
        if heldBodiesBytes < bodyBytes {
            let given = fields["heldBodiesBytes"].isPresent ? fields["heldBodiesBytes"] : fields["bodyBytes"]
            given.fail(
                "heldBodiesBytes is \(heldBodiesBytes), bodyBytes \(bodyBytes); "
                    + "allowed: room for at least one whole body")
        }
    }
}

extension TimeoutConfiguration: ConfigurationSection {
    static var initial: Self { Self() }

    mutating func visit(_ table: SettingsTable) {
        table.seconds("headSeconds", &headSeconds, in: 0.1...300)
        table.seconds("bodySeconds", &bodySeconds, in: 0.1...3600)
        table.seconds("idleSeconds", &idleSeconds, in: 0.1...3600)
        table.seconds("writeSeconds", &writeSeconds, in: 0.1...3600)
        table.seconds("connectSeconds", &connectSeconds, in: 0.1...60)
        table.seconds("firstByteSeconds", &firstByteSeconds, in: 0.1...86400)
        table.seconds("stallSeconds", &stallSeconds, in: 0.1...86400)
        table.seconds("startSeconds", &startSeconds, in: 0...3600)
        table.seconds("streamKeepAliveSeconds", &streamKeepAliveSeconds, in: 0.1...300)
        table.seconds("linkKeepAliveSeconds", &linkKeepAliveSeconds, in: 0.1...300)
    }
}

extension HealthConfiguration: ConfigurationSection {
    static var initial: Self { Self() }

    mutating func visit(_ table: SettingsTable) {
        table.seconds("intervalSeconds", &intervalSeconds, in: 0.1...300)
        table.seconds("timeoutSeconds", &timeoutSeconds, in: 0.1...60)
    }
}
