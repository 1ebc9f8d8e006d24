/// Limits on data from a site. Anything beyond them is rejected with `.limitExceeded`.
public struct ParseLimits: Sendable, Equatable {
    /// Maximum size of serialized text, in UTF-8 bytes. An agent limits a result to 10,485,760 characters, all ASCII with the
    /// requested serializers.
    public var bytes = 16 << 20
    /// Maximum nesting depth of lists, tuples and dictionaries. The outermost counts as one.
    public var depth = 256
    /// Maximum total number of values, counting every reference: a pickle can refer to one list a million times.
    public var items = 2_000_000
    /// Maximum total bytes of strings, counting every reference.
    public var expandedBytes = 64 << 20
    /// Maximum entries in a pickle's memo.
    public var memoEntries = 1_000_000
    /// Maximum digits of one number: more than any machine number needs, and few enough to keep conversion cheap.
    public var digits = 1024
    /// Maximum buffers in one packed text.
    public var buffers = 4096
    /// Maximum nesting depth of packed texts (`13`, AllDataStrategies).
    public var packings = 4

    public init() {}

    public static let `default` = ParseLimits()
}
