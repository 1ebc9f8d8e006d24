/// How long a request is willing to wait in a queue.
public enum Patience: String, Sendable {
    /// Its sender has an alternative, or comes again by itself.
    case brief
    case ordinary
    /// Its client has stated how long it waits.
    case deadline
}

/// The longest times in a queue, in nanoseconds, at a site that has written none.
public enum QueueTime {
    public static let brief: UInt64 = 30_000_000_000
    /// OpenAI's and Anthropic's SDKs give up after this time.
    public static let ordinary: UInt64 = 600_000_000_000
    /// A batch row that has a slot then tries another site, whose server may have more time for it.
    static let ofRowWithSlot: UInt64 = 5_000_000_000

    package static func limit(for patience: Patience) -> UInt64 {
        switch patience {
        case .brief: brief
        case .ordinary: ordinary
        case .deadline: .max
        }
    }
}
