import Configuration

/// How a simulated inference server behaves.
package struct SimulatedServerOptions: Equatable, Sendable {
    package var timeToFirstTokenSeconds: Double
    /// The generation speed per request.
    package var tokensPerSecond: Double
    /// Maximum number of concurrent requests; more are queued.
    package var slots: Int
    /// Time from startup until the server responds.
    package var startupSeconds: Double
    /// The share of requests that fail, 0 to 1.
    package var failureRate: Double
    package var contextTokens: Int

    package init(
        timeToFirstTokenSeconds: Double = 0.2, tokensPerSecond: Double = 50.0, slots: Int = 8, startupSeconds: Double = 0.0,
        failureRate: Double = 0.0, contextTokens: Int = 8192
    ) {
        self.timeToFirstTokenSeconds = timeToFirstTokenSeconds
        self.tokensPerSecond = tokensPerSecond
        self.slots = slots
        self.startupSeconds = startupSeconds
        self.failureRate = failureRate
        self.contextTokens = contextTokens
    }

    package static let timeToFirstTokenSecondsRange = 0.0...3600.0
    package static let tokensPerSecondRange = 0.1...1_000_000.0
    package static let slotsRange = 1...100_000
    package static let startupSecondsRange = 0.0...86400.0
    package static let failureRateRange = 0.0...1.0
}

extension SimulatedServerOptions {
    /// The options of `emulate inference` that give this behaviour.
    package var arguments: [String] {
        [
            OptionSpecification.timeToFirstToken.name, ConfigurationCursor.text(of: timeToFirstTokenSeconds),
            OptionSpecification.tokensPerSecond.name, ConfigurationCursor.text(of: tokensPerSecond),
            OptionSpecification.slots.name, "\(slots)",
            OptionSpecification.startup.name, ConfigurationCursor.text(of: startupSeconds),
            OptionSpecification.failureRate.name, ConfigurationCursor.text(of: failureRate),
            OptionSpecification.contextTokens.name, "\(contextTokens)",
        ]
    }
}

/// The initial states that a model can be declared in, as named in the catalog.
package enum EmulatedModelState: String, CaseIterable, Sendable {
    case running, starting, queued, stopped, failed, offline, maintenance
}

/// An inclusive range of seeds, written `A..B`.
package struct SeedRange: Equatable, Sendable {
    static let maxCount = 1_000_000

    package var first: UInt64
    package var last: UInt64

    package var count: Int { Int(last - first) + 1 }

    package init(first: UInt64, last: UInt64) {
        self.first = first
        self.last = last
    }

    package init?(_ text: String) {
        let parts = text.split(separator: ".", omittingEmptySubsequences: false)
        guard parts.count == 3, parts[1].isEmpty, let first = UInt64(parts[0]), let last = UInt64(parts[2]),
            first <= last, last <= UInt64(Int.max), last - first < UInt64(Self.maxCount)
        else { return nil }
        self.init(first: first, last: last)
    }
}
