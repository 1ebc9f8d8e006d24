import Base
import Routing
import Storage

/// Usage records packed into one value of the table `accountGroups`. An indexed row per request would cost more than the rest of the request,
/// and records are rarely read individually.
///
/// Each record is encoded as its flags, the strings that differ from the previous record, its ID, and its numbers (mostly one byte each).
struct AccountGroup {
    /// The nodes that all records of a group involve.
    struct Parties: Hashable {
        var node: String
        /// The other node of the federation; empty if there was none.
        var peer = ""
        /// Whether the requests ran here for the peer, and not the other way round.
        var isServed = false

        var isShared: Bool { !peer.isEmpty }
    }

    /// A decoded record, and its place in the group.
    struct Record {
        enum State {
            /// Agreed with the peer, or there is no peer.
            case settled
            /// Not compared with the peer's record yet.
            case open
            /// A row of `accounts` has replaced it.
            case moved
        }

        var row: AccountRow
        /// The institution of a user who was purged.
        var formerInstitution: String?
        let number: RequestNumber
        /// The bits of its `AccountScope`s.
        let scope: Int64
        var state: State
        /// The position of its flags.
        fileprivate let offset: Int

        var entry: AccountEntry { AccountEntry(row, formerInstitution: formerInstitution) }

        /// Changes its state, also in the bytes of its group.
        mutating func set(_ new: State, in bytes: inout [UInt8]) {
            state = new
            bytes[offset] = Flags(rawValue: bytes[offset]).subtracting([.isOpen, .isMoved]).union(Flags(new)).rawValue
        }
    }

    /// A group of this size takes no more records, so that it still fits in one database page.
    private static let fullBytes = 3500
    /// Maximum time between a group's first and last record. A record may outlive its retention period by this much.
    static let spanMilliseconds: UInt64 = 3_600_000
    /// Maximum difference between the time in a request ID and the time of its record.
    static let idToleranceMilliseconds: UInt64 = 1000

    private(set) var bytes: [UInt8]
    /// Arrival times of the earliest and latest request, in milliseconds since 1970.
    private(set) var since = UInt64.max
    private(set) var until: UInt64 = 0
    /// The earliest and latest time in the IDs. A busy node writes many groups within `idToleranceMilliseconds`.
    private(set) var idsSince = UInt64.max
    private(set) var idsUntil: UInt64 = 0
    /// Number of open records.
    private(set) var openCount = 0
    private var texts = Texts(repeating: "")
    /// The labels that `texts` come from.
    private var labels: AccountEntry.Labels?
    private var lastAt: UInt64 = 0

    fileprivate typealias Texts = InlineArray<8, String>

    fileprivate struct Flags: OptionSet {
        let rawValue: UInt8
        static let hasServer = Self(rawValue: 1)
        static let isContinuation = Self(rawValue: 2)
        static let isEstimated = Self(rawValue: 4)
        static let hasFirstToken = Self(rawValue: 8)
        /// Exactly one request and no failures.
        static let isSingleSuccess = Self(rawValue: 16)
        static let isOpen = Self(rawValue: 32)
        static let isMoved = Self(rawValue: 64)
        /// The user's institution stands in place of the subject.
        static let isPurged = Self(rawValue: 128)
    }

    init() {
        bytes = []
        bytes.reserveCapacity(2 * Self.fullBytes)
    }

    /// Whether MeshNode generated the record's ID at about the time of the record, so that the ID tells where to look for it.
    static func hasUsableID(_ entry: AccountEntry) -> Bool {
        guard let id = entry.id.number else { return false }
        return max(id.milliseconds, entry.at) - min(id.milliseconds, entry.at) <= Self.idToleranceMilliseconds
    }

    func hasRoom(at: UInt64) -> Bool {
        bytes.isEmpty
            || bytes.count < Self.fullBytes && max(until, at) - min(since, at) < Self.spanMilliseconds
    }

    /// Takes over the same bytes with changed states.
    mutating func adoptStates(of changed: [UInt8], openCount: Int) { (bytes, self.openCount) = (changed, openCount) }

    /// Appends a record whose ID `hasUsableID` accepts.
    mutating func append(_ entry: AccountEntry, isOpen: Bool = false) {
        guard let id = entry.id.number else { return }
        let (requests, failures) = (entry.labels.row.requests, entry.labels.row.failures)
        var flags: Flags = isOpen ? .isOpen : []
        if isOpen { openCount += 1 }
        if entry.labels.row.server != nil { flags.insert(.hasServer) }
        if entry.labels.row.isContinuation { flags.insert(.isContinuation) }
        if entry.labels.formerInstitution != nil { flags.insert(.isPurged) }
        if entry.tokens.isEstimated { flags.insert(.isEstimated) }
        if entry.firstTokenMilliseconds != nil { flags.insert(.hasFirstToken) }
        if requests == 1, failures == 0 { flags.insert(.isSingleSuccess) }
        bytes.append(flags.rawValue)
        if entry.labels === labels { bytes.append(0) } else { appendChanges(to: entry.labels) }
        withUnsafeBytes(of: (id.high.littleEndian, id.low.littleEndian)) { bytes.append(contentsOf: $0) }
        // The time is a delta from the previous record; the lowest bit is its sign.
        bytes.append(packed: entry.at >= lastAt ? (entry.at - lastAt) << 1 : (lastAt - entry.at) << 1 | 1)
        if !flags.contains(.isSingleSuccess) {
            bytes.append(packed: UInt64(clamping: requests))
            bytes.append(packed: UInt64(clamping: failures))
        }
        bytes.append(packed: UInt64(clamping: entry.tokens.input))
        bytes.append(packed: UInt64(clamping: entry.tokens.output))
        bytes.append(packed: UInt64(clamping: entry.tokens.cached))
        bytes.append(packed: UInt64(clamping: entry.milliseconds))
        bytes.append(packed: UInt64(clamping: entry.labels.row.status))
        if let milliseconds = entry.firstTokenMilliseconds { bytes.append(packed: UInt64(clamping: milliseconds)) }
        lastAt = entry.at
        idsSince = min(idsSince, id.milliseconds)
        idsUntil = max(idsUntil, id.milliseconds)
        since = min(since, entry.at)
        until = max(until, entry.at)
    }

    /// Appends a bit for each string that differs from the previous record, and these strings.
    private mutating func appendChanges(to next: AccountEntry.Labels) {
        let row = next.row
        let new: Texts = [
            row.user, next.formerInstitution ?? row.subject, row.key ?? "", row.project ?? "", row.model, row.variant,
            row.route, row.outcome,
        ]
        var changes: UInt8 = 0
        for index in texts.indices where new[index] != texts[index] { changes |= 1 << UInt8(index) }
        bytes.append(changes)
        for index in texts.indices where changes & 1 << UInt8(index) != 0 { bytes.append(packed: new[index]) }
        (texts, labels) = (new, next)
    }

    /// Decodes a group's records in order.
    struct Reader {
        private var packed: PackedReader
        private let parties: Parties
        private var texts = Texts(repeating: "")
        private var at: UInt64 = 0

        init(_ bytes: [UInt8], of parties: Parties) {
            packed = PackedReader(bytes)
            self.parties = parties
        }

        var isAtEnd: Bool { packed.isAtEnd }

        /// The next record, or nil if the data is corrupt.
        mutating func next() -> Record? {
            let offset = packed.offset
            guard let flags = packed.byte().map(Flags.init), let changes = packed.byte() else { return nil }
            for index in texts.indices where changes & 1 << UInt8(index) != 0 {
                guard let text = packed.text() else { return nil }
                texts[index] = text
            }
            guard let high = packed.word(), let low = packed.word(), let change = packed.number() else { return nil }
            at = change & 1 == 0 ? at &+ change >> 1 : at &- change >> 1
            let (number, hasServer) = (RequestNumber(high: high, low: low), flags.contains(.hasServer))
            let isServedHere = parties.isShared ? parties.isServed : hasServer
            var row = AccountRow(
                requestID: number.text, entry: parties.isServed ? parties.peer : parties.node,
                server: isServedHere ? parties.node : hasServer ? parties.peer : nil, at: at, user: texts[0],
                subject: flags.contains(.isPurged) ? "" : texts[1],
                key: texts[2].isEmpty ? nil : texts[2], project: texts[3].isEmpty ? nil : texts[3], model: texts[4],
                variant: texts[5], route: texts[6], outcome: texts[7], status: 0)
            row.isContinuation = flags.contains(.isContinuation)
            row.isEstimated = flags.contains(.isEstimated)
            if !flags.contains(.isSingleSuccess) {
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
            let scope = (parties.isServed ? 0 : AccountScope.entered.bit) | (isServedHere ? AccountScope.served.bit : 0)
            return Record(
                row: row, formerInstitution: flags.contains(.isPurged) ? texts[1] : nil, number: number, scope: scope,
                state: flags.state, offset: offset)
        }

        /// Reads a number, clamped by `AccountStore.bounded` so that sums cannot overflow.
        private mutating func count() -> Int? { packed.number().map { Int(AccountStore.bounded(Int(clamping: $0))) } }
    }
}

extension AccountGroup.Parties {
    /// The parties of a request that arrived or ran at this node; nil if a linked federation or another site's endpoint took part.
    init?(of row: AccountRow, me: String) {
        if row.entry == me, !row.isDirect, row.server ?? me == me {
            self.init(node: me)
        } else if row.isShared, !row.crossesLink, let server = row.server, row.entry == me || server == me {
            self.init(node: me, peer: server == me ? row.entry : server, isServed: server == me)
        } else {
            return nil
        }
    }

    /// The parties of the group that a new record belongs in; nil if it needs a row. The parts of a continued response keep their order as rows.
    init?(grouping row: AccountRow, me: String) {
        self.init(of: row, me: me)
        if isShared, row.requests != 1 || row.isContinuation { return nil }
    }
}

extension AccountGroup.Flags {
    fileprivate init(_ state: AccountGroup.Record.State) {
        self = state == .moved ? .isMoved : state == .open ? .isOpen : []
    }

    fileprivate var state: AccountGroup.Record.State { contains(.isMoved) ? .moved : contains(.isOpen) ? .open : .settled }
}
