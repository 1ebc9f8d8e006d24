/// Timeouts for the phases of a forwarded request, in nanoseconds.
public struct ForwardTimeouts: Sendable {
    /// From the last request byte to the first response byte, unless the server is known to be alive.
    public var firstByte: UInt64 = 300_000_000_000
    /// Between two chunks of a response.
    public var stall: UInt64 = 600_000_000_000
    /// Extra time allowed for the first byte if the request may queue at another site.
    public var queue: UInt64 = 30_000_000_000
    /// Waiting for a starting model, if the client sets no deadline.
    public var start: UInt64 = 60_000_000_000
    /// Interval of keep-alive comments to a streaming client.
    public var streamKeepAlive: UInt64 = 15_000_000_000
    public init() {}
}
