import API
import APITypes
import Storage

/// The progress of a batch, which its owner writes to the epoch's `state.json` on every change.
struct BatchState: Codable, Sendable, Equatable {
    private(set) var status = BatchStatus.validating
    /// When each status was reached, in seconds since 1970.
    private(set) var times: [String: UInt64] = [:]
    /// Number of requests in the input; nil until they are counted.
    var lines: Int?
    /// The model that the requests use; nil until it is known.
    var model: String?
    /// The site whose files its tasks name. They never run at another.
    var tiedSite: String?
    /// What has answered so far, by the model's name in the lines; nil before the first answer, and if the user allows any variant.
    var variants: [String: KeptVariant]?
    /// The label of the stored responses that its lines have used, if they had one.
    var inheritedLabel: DataLabel?
    /// Number of requests without a result when the batch expired; nil if it has not expired.
    var unanswered: Int?
    /// Validation errors in the input.
    var faults: [BatchFault] = []
    /// Why the first line failed that did.
    var firstFailure: String?
    /// The committed lengths of earlier epochs, in order. Bytes beyond them were never committed.
    var sealed: [BatchSegment] = []
    /// This epoch's segment and the totals of all epochs; set once the batch has ended.
    var last: BatchSegment?
    var tally: BatchTally?
    /// The batch's creator, if more is known than the manifest records.
    var maker: BatchCreator?

    /// When a status was reached, in seconds since 1970; nil if it never was.
    func time(of status: BatchStatus) -> UInt64? { times[status.rawValue] }

    /// - Parameter now: seconds since 1970.
    /// - Returns: false if the event does not apply in the current status; the state is then unchanged.
    @discardableResult
    mutating func apply(_ event: BatchEvent, now: UInt64) -> Bool {
        guard let next = status.after(event) else { return false }
        status = next
        times[next.rawValue] = now
        return true
    }

    /// All committed result segments.
    var segments: [BatchSegment] { sealed + (last.map { [$0] } ?? []) }
}

/// The most recently seen identity of a batch's creator.
struct BatchCreator: Codable, Sendable, Equatable {
    /// Same format as `StoredTerms.identity`.
    var identity: String
    /// When the identity provider last confirmed this identity, in seconds since 1970.
    var seenAt: UInt64
    /// Same format as `StoredTerms.token`.
    var token: String?
}

/// A validation error in a batch's input.
struct BatchFault: Codable, Sendable, Equatable {
    var code: String
    /// Line number, starting at 1; nil if the error is not about a single line.
    var line: Int?
    var parameter: String?
    var message: String

    init(_ code: String, line: Int? = nil, parameter: String? = nil, _ message: String) {
        self.code = code
        self.line = line
        self.parameter = parameter
        self.message = message
    }
}

/// The committed results of one epoch.
struct BatchSegment: Codable, Sendable, Equatable {
    var epoch: Int
    /// Committed lengths of `output.jsonl` and `errors.jsonl`, in bytes.
    var output = 0
    var errors = 0
}

/// An event that changes the status of a batch.
enum BatchEvent: Sendable, CaseIterable {
    /// The input is valid.
    case validated
    /// The input is invalid.
    case rejected
    /// The user cancelled the batch.
    case cancelled
    /// Processing has stopped: every line has a result, or the window has ended.
    case ended
    /// The results are on disk, and every line has one.
    case finalizedComplete
    /// The results are on disk, but some lines have none.
    case finalizedIncomplete
}

extension BatchStatus {
    /// The status after an event; nil if the event does not apply in this status.
    func after(_ event: BatchEvent) -> BatchStatus? {
        switch (self, event) {
        case (.validating, .validated): .inProgress
        case (.validating, .rejected): .failed
        case (.validating, .cancelled), (.inProgress, .cancelled): .cancelling
        case (.validating, .ended), (.inProgress, .ended): .finalizing
        case (.finalizing, .finalizedComplete): .completed
        case (.finalizing, .finalizedIncomplete): .expired
        case (.cancelling, .finalizedComplete), (.cancelling, .finalizedIncomplete): .cancelled
        default: nil
        }
    }
}

/// The running totals of a batch.
struct BatchTally: Codable, Sendable, Equatable {
    /// Numbers of lines that succeeded and that failed.
    private(set) var completed = 0
    private(set) var failed = 0
    private(set) var sites: [String: Site] = [:]

    /// One site's share of the batch.
    struct Site: Codable, Sendable, Equatable {
        var lines = 0
        /// Input and output tokens.
        var input = 0
        var output = 0
    }

    var done: Int { completed + failed }
    var inputTokens: Int { sites.values.reduce(0) { $0 + $1.input } }
    var outputTokens: Int { sites.values.reduce(0) { $0 + $1.output } }

    mutating func add(_ record: BatchRecord, isError: Bool) {
        if isError { failed += 1 } else { completed += 1 }
        guard !record.site.isEmpty else { return }
        sites[record.site, default: Site()].lines += 1
        sites[record.site, default: Site()].input += record.input
        sites[record.site, default: Site()].output += record.output
    }
}

/// A bit set of line numbers.
struct LineSet: Sendable, Equatable {
    private var words: [UInt64] = []

    /// - Returns: false if the line was already in the set.
    @discardableResult
    mutating func insert(_ line: Int) -> Bool {
        let (word, bit) = (line / 64, UInt64(1) << UInt64(line % 64))
        if word >= words.count { words.append(contentsOf: repeatElement(0, count: word + 1 - words.count)) }
        defer { words[word] |= bit }
        return words[word] & bit == 0
    }

    func contains(_ line: Int) -> Bool {
        line / 64 < words.count && words[line / 64] & (UInt64(1) << UInt64(line % 64)) != 0
    }
}
