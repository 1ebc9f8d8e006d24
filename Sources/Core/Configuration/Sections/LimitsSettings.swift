/// A node's resource limits.
package struct LimitConfiguration: Equatable, Sendable {
    /// Maximum size of a request body.
    package var bodyBytes = 33_554_432
    /// Maximum memory for large bodies, all that is made from them, and responses that are held.
    package var heldBodiesBytes = 536_870_912
    /// Maximum number of open client connections.
    package var connections = 30_000
    /// Maximum number of queued requests per model; nil for as many as `heldBodiesBytes` has room for.
    package var queueRequests: Int?
    /// Maximum time that a request waits in a queue; nil if that depends on whose requests it waits for.
    package var queueSeconds: Double?
    /// Maximum number of models being started at once for other sites' users.
    package var startsForOthers = 4

    package static let queueRequestsRange = 0...100_000
    package static let queueSecondsRange = 0.0...3600.0

    /// The memory that a queued request with a small body takes, with its connection.
    private static let queuedRequestBytes = 32_768
    private static let minQueueCapacity = 256

    private var requestsInMemory: Int {
        max(min(heldBodiesBytes / Self.queuedRequestBytes, Self.queueRequestsRange.upperBound), Self.minQueueCapacity)
    }

    /// The number of requests that a model's queue holds.
    package var queueCapacity: Int { queueRequests ?? requestsInMemory }

    /// The number of requests that may wait at the node, for all models together. Half of the connections are left for all else.
    package var waitingCapacity: Int { max(min(connections / 2, max(requestsInMemory, queueCapacity)), 1) }
}

/// A node's timeouts, in seconds.
package struct TimeoutConfiguration: Equatable, Sendable {
    /// Timeout for receiving a whole request head.
    package var headSeconds = 15.0
    /// Timeout for each part of a request body.
    package var bodySeconds = 60.0
    /// Idle timeout between requests on a keep-alive connection.
    package var idleSeconds = 75.0
    /// Timeout for a client to accept written data.
    package var writeSeconds = 60.0
    /// Timeout for connecting to a server or node.
    package var connectSeconds = 5.0
    /// Timeout for the first byte of a response from a server that is not known to be alive.
    package var firstByteSeconds = 300.0
    /// Timeout between two parts of a server's response.
    package var stallSeconds = 600.0
    /// How long to wait for a starting model if the client sets no deadline.
    package var startSeconds = 60.0
    /// Interval between keep-alive comments to a streaming client.
    package var streamKeepAliveSeconds = 15.0
    /// Interval between keep-alives on a link to another node. Should be less than half of any proxy's idle timeout.
    package var linkKeepAliveSeconds = 25.0
    /// How long in-flight requests may take after the node has begun to stop.
    package var drainSeconds = 30.0
}

extension LimitConfiguration: ConfigurationSection {
    package static var initial: Self { Self() }

    package mutating func visit(_ table: SettingsTable) {
        table.integer("bodyBytes", &bodyBytes, in: 1024...1_073_741_824)
        table.integer("heldBodiesBytes", &heldBodiesBytes, in: 1024...1_099_511_627_776)
        table.integer("connections", &connections, in: 1...1_000_000)
        table.integer("queueRequests", &queueRequests, in: Self.queueRequestsRange)
        table.seconds("queueSeconds", &queueSeconds, in: Self.queueSecondsRange)
        table.integer("startsForOthers", &startsForOthers, in: 0...1000)
        guard let fields = table.reading else { return }
        if heldBodiesBytes < bodyBytes {
            let field = fields["heldBodiesBytes"].isPresent ? fields["heldBodiesBytes"] : fields["bodyBytes"]
            field.fail(
                "heldBodiesBytes is \(heldBodiesBytes), bodyBytes \(bodyBytes); "
                    + "allowed: room for at least one whole body")
        }
    }
}

extension TimeoutConfiguration: ConfigurationSection {
    package static var initial: Self { Self() }

    package mutating func visit(_ table: SettingsTable) {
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
        table.written(if: drainSeconds != Self.initial.drainSeconds).seconds("drainSeconds", &drainSeconds, in: 1...3600)
    }
}
