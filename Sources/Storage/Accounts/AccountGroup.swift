/// Accounts of requests that no other node had part in, side by side in one value of the table `accountGroups`. A row with its indexes would cost
/// more than the rest of a request, and few accounts are ever read one by one.
///
/// Each account is its flags, the texts that differ from those of the account before it, its id, and its numbers, most of them one byte long.
struct AccountGroup {
    /// From this size on a group gets no more accounts: it still fits into one page of the file.
    private static let fullBytes = 3500
    /// The longest time between the first and the last account: so much longer than its limit an account may be kept.
    private static let spanMilliseconds: UInt64 = 3_600_000
    /// How far the time in a request's id and the time of its account may lie apart.
    static let idMilliseconds: UInt64 = 1000

    private(set) var bytes: [UInt8]
    /// When the earliest and the latest request came; milliseconds since 1970.
    private(set) var since = UInt64.max
    private(set) var until: UInt64 = 0
    private var texts = Texts(repeating: "")
    private var lastAt: UInt64 = 0

    fileprivate typealias Texts = InlineArray<8, String>

    fileprivate struct Flags: OptionSet {
        let rawValue: UInt8
        static let hasServer = Self(rawValue: 1)
        static let isContinuation = Self(rawValue: 2)
        static let isEstimated = Self(rawValue: 4)
        static let hasFirstToken = Self(rawValue: 8)
        /// One request, which did not fail.
        static let isOne = Self(rawValue: 16)
    }

    init() {
        bytes = []
        bytes.reserveCapacity(2 * Self.fullBytes)
    }

    /// Whether an account can be in a group: of a request that came to this node and ran nowhere else, with an id that this program made.
    static func takes(_ row: AccountRow, me: String) -> Bool {
        guard row.entry == me, row.server == nil || row.server == me, !row.isDirect, let id = RequestNumber(row.requestID)
        else { return false }
        return max(id.milliseconds, row.at) - min(id.milliseconds, row.at) <= Self.idMilliseconds
    }

    func hasRoom(for row: AccountRow) -> Bool {
        bytes.isEmpty
            || bytes.count < Self.fullBytes && max(until, row.at) - min(since, row.at) < Self.spanMilliseconds
    }

    /// Adds an account that `takes` allows.
    mutating func append(_ row: AccountRow) {
        guard let id = RequestNumber(row.requestID) else { return }
        var flags: Flags = []
        if row.server != nil { flags.insert(.hasServer) }
        if row.isContinuation { flags.insert(.isContinuation) }
        if row.isEstimated { flags.insert(.isEstimated) }
        if row.firstTokenMilliseconds != nil { flags.insert(.hasFirstToken) }
        if row.requests == 1, row.failures == 0 { flags.insert(.isOne) }
        var changes: UInt8 = 0
        func note(_ text: String, at index: Int) {
            guard text != texts[index] else { return }
            texts[index] = text
            changes |= 1 << UInt8(index)
        }
        note(row.user, at: 0)
        note(row.subject, at: 1)
        note(row.key ?? "", at: 2)
        note(row.project ?? "", at: 3)
        note(row.model, at: 4)
        note(row.variant, at: 5)
        note(row.route, at: 6)
        note(row.outcome, at: 7)
        bytes.append(flags.rawValue)
        bytes.append(changes)
        for index in texts.indices where changes & 1 << UInt8(index) != 0 { bytes.append(packed: texts[index]) }
        withUnsafeBytes(of: (id.high.littleEndian, id.low.littleEndian)) { bytes.append(contentsOf: $0) }
        // Later than the one before it, or earlier: the lowest bit tells.
        bytes.append(packed: row.at >= lastAt ? (row.at - lastAt) << 1 : (lastAt - row.at) << 1 | 1)
        if !flags.contains(.isOne) {
            bytes.append(packed: UInt64(clamping: row.requests))
            bytes.append(packed: UInt64(clamping: row.failures))
        }
        bytes.append(packed: UInt64(clamping: row.inputTokens))
        bytes.append(packed: UInt64(clamping: row.outputTokens))
        bytes.append(packed: UInt64(clamping: row.cachedTokens))
        bytes.append(packed: UInt64(clamping: row.milliseconds))
        bytes.append(packed: UInt64(clamping: row.status))
        if let milliseconds = row.firstTokenMilliseconds { bytes.append(packed: UInt64(clamping: milliseconds)) }
        lastAt = row.at
        since = min(since, row.at)
        until = max(until, row.at)
    }

    /// Reads the accounts of a group in their order.
    struct Reader {
        private var packed: PackedReader
        private let node: String
        private var texts = Texts(repeating: "")
        private var at: UInt64 = 0

        /// - Parameter node: the node whose accounts they are.
        init(_ bytes: [UInt8], node: String) {
            packed = PackedReader(bytes)
            self.node = node
        }

        var isAtEnd: Bool { packed.isAtEnd }

        /// The next account; nil if the bytes are damaged.
        mutating func next() -> AccountRow? {
            guard let flags = packed.byte().map(Flags.init), let changes = packed.byte() else { return nil }
            for index in texts.indices where changes & 1 << UInt8(index) != 0 {
                guard let text = packed.text() else { return nil }
                texts[index] = text
            }
            guard let high = packed.word(), let low = packed.word(), let change = packed.number() else { return nil }
            at = change & 1 == 0 ? at &+ change >> 1 : at &- change >> 1
            var row = AccountRow(
                requestID: RequestNumber(high: high, low: low).text, entry: node,
                server: flags.contains(.hasServer) ? node : nil, at: at, user: texts[0], subject: texts[1],
                key: texts[2].isEmpty ? nil : texts[2], project: texts[3].isEmpty ? nil : texts[3], model: texts[4],
                variant: texts[5], route: texts[6], outcome: texts[7], status: 0)
            row.isContinuation = flags.contains(.isContinuation)
            row.isEstimated = flags.contains(.isEstimated)
            if !flags.contains(.isOne) {
                guard let requests = count(), let failures = count() else { return nil }
                (row.requests, row.failures) = (requests, failures)
            }
            guard let input = count(), let output = count(), let cached = count(), let milliseconds = count(),
                let status = count()
            else { return nil }
            (row.inputTokens, row.outputTokens, row.cachedTokens) = (input, output, cached)
            (row.milliseconds, row.status) = (milliseconds, status)
            if flags.contains(.hasFirstToken) {
                guard let milliseconds = count() else { return nil }
                row.firstTokenMilliseconds = milliseconds
            }
            return row
        }

        /// A number as `AccountShelf.bounded` allows it: no sum of them overflows.
        private mutating func count() -> Int? { packed.number().map { Int(AccountShelf.bounded(Int(clamping: $0))) } }
    }
}
