/// A limit as configured by a rule.
public struct Quota: Hashable, Codable, Sendable {
    public var key: QuotaKey
    public var limit: Int
    /// Whether the limit applies to all nodes of the federation together, rather than to this one.
    public var isShared: Bool

    public init(key: QuotaKey, limit: Int, isShared: Bool) {
        self.key = key
        self.limit = limit
        self.isShared = isShared
    }
}

/// Identifies the counter for a limit.
public struct QuotaKey: Hashable, Codable, Sendable {
    public enum Unit: String, Codable, Sendable, CaseIterable { case requests, tokens }

    /// The period that a limit applies to: a minute, a day or a calendar month, in UTC.
    public enum Window: String, Codable, Sendable, CaseIterable {
        case minute, day, month

        /// The windows in which nodes hold shares. A month is shared one day at a time (`MonthlyUsage`).
        public static let withShares: [Window] = [.minute, .day]

        /// Its length; of a month, the greatest.
        public var milliseconds: UInt64 {
            switch self {
            case .minute: 60_000
            case .day: 86_400_000
            case .month: 31 * 86_400_000
            }
        }

        /// The number of the window that contains a time, both counted from 1970.
        public func number(at wall: UInt64) -> UInt64 {
            self == .month ? CalendarMonth.number(ofDay: wall / Window.day.milliseconds) : wall / milliseconds
        }

        /// When a window begins, in milliseconds since 1970.
        public func start(of number: UInt64) -> UInt64 {
            self == .month ? CalendarMonth.firstDay(of: number) &* Window.day.milliseconds : number &* milliseconds
        }
    }

    /// The rule's name in the configuration; the same at all nodes that share it.
    public var rule: String
    /// Whose usage is counted: `user:…`, `project:…`, `key:…`, `peer:…` or `all`.
    public var subject: String
    public var unit: Unit
    public var window: Window
    /// The site whose nodes share the limit; nil if the whole federation does.
    public var site: String?

    public init(rule: String, subject: String, unit: Unit, window: Window, site: String? = nil) {
        self.site = site
        self.rule = rule
        self.subject = subject
        self.unit = unit
        self.window = window
    }

    /// Maximum total bytes of a key's strings that other nodes accept. A longer key is limited to this node's own share.
    static let maxTextBytes = 1024

    var isSendable: Bool { rule.utf8.count + subject.utf8.count + (site?.utf8.count ?? 0) <= Self.maxTextBytes }

    /// Whether the key belongs to one person or program, which is active at few sites.
    var isPersonal: Bool { subject.hasPrefix("user:") || subject.hasPrefix("key:") }

    /// A hash that, unlike `hashValue`, is the same on every node (64-bit FNV-1a).
    var stableHash: UInt64 {
        var hash: UInt64 = 0xcbf2_9ce4_8422_2325
        for text in [rule, subject, unit.rawValue, window.rawValue] {
            for byte in text.utf8 { hash = (hash ^ UInt64(byte)) &* 0x100_0000_01b3 }
            hash = (hash ^ 0xff) &* 0x100_0000_01b3
        }
        return hash
    }
}

/// One number for each kind of window with shares: either a window number counted from 1970, or a count.
public struct QuotaWindows: Hashable, Codable, Sendable {
    public var minute: UInt64
    public var day: UInt64

    public init(minute: UInt64 = 0, day: UInt64 = 0) {
        self.minute = minute
        self.day = day
    }

    /// The windows that contain a time, given in milliseconds since 1970.
    public init(at now: UInt64) {
        self.init(
            minute: now / QuotaKey.Window.minute.milliseconds, day: now / QuotaKey.Window.day.milliseconds)
    }

    subscript(window: QuotaKey.Window) -> UInt64 {
        get { window == .minute ? minute : day }
        set { if window == .minute { minute = newValue } else { day = newValue } }
    }

    /// Whether shares were used in a window, given that these are the latest used ones. The window before the latest counts too, because a window
    /// can be lent from before it begins.
    func covers(_ window: QuotaKey.Window, _ number: UInt64) -> Bool {
        let latest = self[window]
        return latest > 0 && (number == latest || number &+ 1 == latest)
    }
}

/// The current status of a limit.
public struct QuotaStatus: Sendable, Equatable {
    public var limit: Int
    /// The amount still available, as far as this node knows.
    public var remaining: Int
    /// Seconds until the next window resets the usage.
    public var resetSeconds: Double

    public init(limit: Int, remaining: Int, resetSeconds: Double) {
        self.limit = limit
        self.remaining = remaining
        self.resetSeconds = resetSeconds
    }
}

/// One node's part of a shared limit.
public struct QuotaPart: Sendable {
    /// Of the whole window. For a month, this is what the earlier days have left.
    public var limit: Int
    public var taken: Int
}

/// The result of taking from a limit.
public enum QuotaDecision: Sendable, Equatable {
    case taken(QuotaStatus)
    case refused(QuotaStatus)
}

/// One node's full state for a limit, for operators and for persistence.
public struct QuotaReport: Sendable, Equatable {
    public var status: QuotaStatus
    public var count: QuotaSnapshot.Count

    init(status: QuotaStatus, count: QuotaSnapshot.Count) {
        self.status = status
        self.count = count
    }

    /// Returns nil if the account's window has ended or nothing was taken, lent or borrowed.
    init?(_ account: QuotaAccount, wall: UInt64) {
        guard !account.isOver(now: wall), account.takenAtSite + account.lent + account.lentAhead + account.borrowed > 0
        else {
            return nil
        }
        status = account.status(now: wall)
        count = account.snapshot
        count.taken = account.takenAtSite
    }

    /// The fraction of the limit taken at this node and its replicas.
    public var fullness: Double { Double(count.taken) / Double(max(1, count.quota.limit)) }
}

/// Tunables for limits that a federation enforces jointly.
public struct QuotaSettings: Equatable, Sendable {
    public init() {}

    /// Seconds for which a node considered dead keeps its share. A shorter partition increases no node's share.
    @Limited(60...604_800) public var memberSeconds = 7200.0
    /// Seconds after startup within which live members should be discovered. A node that has found none by then assumes that it is the whole
    /// federation.
    @Limited(0...3600) public var aloneSeconds = 10.0
    /// Seconds by which the clocks of members may differ.
    @Limited(0...30) public var clockSeconds = 5.0
    /// Seconds between attempts to be counted by a member.
    @Limited(0.1...3600) public var greetingSeconds = 1.0
    /// Maximum members asked to count us per tick.
    @Limited(1...4096) public var greetings = 16
    /// Minimum number of members that hold shares of a limit. Any node can borrow a whole small limit with this many requests.
    @Limited(1...4096) public var minHolders = 8
    /// The minimum share size before a limit is spread over more members.
    @Limited(1...1_000_000) public var requestsWorth = 100
    @Limited(1...1_000_000_000) public var tokensWorth = 100_000
    /// Maximum requests waiting for a loan.
    @Limited(1...1_000_000) public var maxWaiting = 16_384
    /// Maximum keys tracked at once.
    @Limited(16...16_777_216) public var maxKeys = 131_072

    var clockMilliseconds: UInt64 { UInt64(clockSeconds * 1000) }
}
