/// How long a request is willing to wait in a queue.
public enum Patience: String, Sendable {
    /// Its sender has an alternative, or comes again by itself.
    case brief
    /// It depends on whose requests it waits for.
    case ordinary
    /// Its client has stated how long it waits.
    case deadline
}

/// The longest times in a queue, in nanoseconds, at a site that has written none.
public enum QueueTime {
    /// Behind other users' work, a long wait is overload, and an early refusal is kinder.
    public static let behindOthers: UInt64 = 30_000_000_000
    /// Behind a user's own requests, waiting is what they asked for. OpenAI's and Anthropic's SDKs give up after this time.
    public static let behindOwn: UInt64 = 600_000_000_000
    /// A batch row that has a slot then tries another site, whose server may have more time for it.
    static let ofRowWithSlot: UInt64 = 5_000_000_000
    /// A wait is the user's own if one in this many requests before it is theirs. So a few bursts that take turns are all answered.
    private static let ownShareDivisor = 5

    /// - Parameters:
    ///   - before: the requests that run, or will be served before this one.
    ///   - own: those of them that are the same user's.
    static func limit(for patience: Patience, before: Int, own: Int) -> UInt64 {
        switch patience {
        case .brief: behindOthers
        case .ordinary: own * ownShareDivisor >= before ? behindOwn : behindOthers
        case .deadline: .max
        }
    }
}
