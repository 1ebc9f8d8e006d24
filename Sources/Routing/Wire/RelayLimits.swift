enum RelayLimits {
    /// Maximum size of one event, and of a non-streamed response that is converted to another dialect.
    static let maxEventBytes = 64 << 20
    /// How much of a stream's beginning is held back while another site may still be tried.
    static let maxHeldBeginningBytes = 1 << 20
    /// Responses up to this size are buffered, so that a truncated one can be retried elsewhere.
    static let maxBufferedBodyBytes = 65_536
    /// Maximum size of a rejection that is passed on whole. It may quote the request.
    static let maxRejectionBytes = 1 << 20

    /// Maximum size of a local server's error body that is read. A longer one is truncated and usually cannot be parsed.
    static let maxErrorBytes = 256 << 10
}
