import Base
import Transport

/// Reads the token counts and the finish reason from a response on its way to the client, and puts the model's public name into it. There is one
/// instance per connection, reused for each of its requests.
final class ResponseTap {
    /// What a server reported about a response. A field is nil if it was not reported.
    struct ReportedUsage: Sendable, Equatable {
        var inputTokens: Int?
        var outputTokens: Int?
        /// Input tokens that were served from the server's cache.
        var cachedTokens: Int?
        /// `stop`, `length`, `end_turn`, …
        var finish: String?

        /// Drops counts that are implausible for the size of the request and response. Another site's counts are not trusted blindly, because
        /// they are charged to the user's quota.
        func within(promptBytes: Int, responseBytes: Int) -> ReportedUsage {
            var reportedUsage = self
            if let input = inputTokens, input > ResponseTap.maxTokenCount(in: promptBytes) {
                (reportedUsage.inputTokens, reportedUsage.cachedTokens) = (nil, nil)
            }
            if let output = outputTokens, output > ResponseTap.maxTokenCount(in: responseBytes) {
                reportedUsage.outputTokens = nil
            }
            return reportedUsage
        }
    }

    /// Allowance for tokens whose bytes this node does not see: images referenced by URL, text that a server adds to the prompt, and hidden
    /// reasoning.
    private static let unseenTokens = 1 << 17

    /// Upper bound on the token count of a text of this size. A token is at least one byte.
    static func maxTokenCount(in bytes: Int) -> Int { bytes + unseenTokens }

    /// Text events above this size are scanned at once, and not kept.
    private static let maxDeferredBytes = 2048

    private var scanner = ResponseScanner(isEventStream: false)
    /// The latest text events of a stream, which are not scanned yet.
    private var deferred: UnsafeMutableRawPointer?
    private var deferredCapacity = 0
    private var deferredCount = 0
    /// The name that replaces the server's name for the model, JSON-escaped. Nil if they are the same.
    private var publicName: String?
    /// The latest part with that name in it.
    private var renamed = ByteBuffer()
    /// Set if the response loses its `CacheEvidence`.
    private var filter: CacheEvidenceFilter?
    /// The latest part without it.
    private var filtered = ByteBuffer()
    /// Size of the response so far, in bytes.
    private(set) var bytes = 0
    /// Arrival time of the first chunk in monotonic nanoseconds, or 0 if none has arrived.
    private(set) var firstAt: UInt64 = 0
    /// Number of events that carry text, which approximates the number of tokens.
    var textEvents = 0
    /// Whether the content is passed on unread.
    private var isOpaque = false
    /// False if the response is known to be in another format.
    private(set) var mayBeJSON = true

    deinit { deferred?.deallocate() }

    /// Resets the state for a new response.
    ///
    /// - Parameters:
    ///   - publicName: the model's name for clients, if the server knows it by another.
    ///   - hidesCache: whether neither the client nor the node's records may learn what the server had cached.
    func begin(isEventStream: Bool, publicName: String? = nil, hidesCache: Bool = false) {
        filter = hidesCache ? CacheEvidenceFilter(isEventStream: isEventStream) : nil
        scanner = ResponseScanner(isEventStream: isEventStream)
        self.publicName = publicName.map { jsonEscaped($0) }
        (deferredCount, bytes, firstAt, textEvents) = (0, 0, 0, 0)
        isOpaque = false
        mayBeJSON = true
    }

    /// Makes the response that has just begun pass unread and unchanged.
    func ignoreContent(mayBeJSON: Bool) {
        publicName = nil
        isOpaque = true
        self.mayBeJSON = mayBeJSON
    }

    /// Whether any part of a response has arrived.
    var hasResponse: Bool { firstAt != 0 }
    /// Whether parts may change their length on the way.
    var mayChangeLength: Bool { renames || hidesCache }
    private var renames: Bool { if case .some = publicName { true } else { false } }
    private var hidesCache: Bool { if case .some = filter { true } else { false } }

    /// Reads the next part of the response.
    ///
    /// - Returns: the part for the client, which may be empty. It is valid until the next call, or `didSend`.
    @discardableResult
    func observe(_ part: UnsafeRawBufferPointer, now: UInt64) -> UnsafeRawBufferPointer {
        if firstAt == 0 { firstAt = max(now, 1) }
        bytes &+= part.count
        scanDeferred()
        guard let publicName else {
            if !isOpaque { scanner.scan(part) }
            return hidesCache ? withoutCacheEvidence(part) : part
        }
        renamed.removeAll()
        scanner.scan(part, renamingModelTo: publicName, into: &renamed)
        return hidesCache ? withoutCacheEvidence(renamed.readable) : renamed.readable
    }

    /// - Parameter part: what was scanned last.
    private func withoutCacheEvidence(_ part: UnsafeRawBufferPointer) -> UnsafeRawBufferPointer {
        if scanner.takeAllClear(), filter?.isIdle == true { return part }
        filtered.removeAll()
        filter?.filter(part, into: &filtered)
        return filtered.readable
    }

    /// Like `observe`, for whole events that all carry generated text. Only the last such event of a stream can have its counts or finish reason,
    /// so each is kept until the next, and only the last is scanned.
    @discardableResult
    func observe(text events: UnsafeRawBufferPointer, now: UInt64) -> UnsafeRawBufferPointer {
        guard !renames, bytes > 0, events.count <= Self.maxDeferredBytes, let source = events.baseAddress else {
            return observe(events, now: now)
        }
        if hidesCache, CacheEvidence.mayBeIn(textEvents: events) { return observe(events, now: now) }
        if deferredCapacity < events.count || deferredCapacity > 4 * events.count + 128 { reallocate(events.count + 64) }
        deferred?.copyMemory(from: source, byteCount: events.count)
        deferredCount = events.count
        bytes &+= events.count
        return events
    }

    /// Reads a description of the response that came apart from its body.
    func observe(description: UnsafeRawBufferPointer) { scanner.scan(description) }

    /// Frees the part that `observe` returned last.
    @inline(__always)
    func didSend() {
        renamed.release()
        filtered.release()
    }

    @inline(never)
    private func reallocate(_ count: Int) {
        deferred?.deallocate()
        (deferred, deferredCapacity) = (UnsafeMutableRawPointer.allocate(byteCount: count, alignment: 16), count)
    }

    private func scanDeferred() {
        guard deferredCount > 0 else { return }
        scanner.scan(UnsafeRawBufferPointer(start: deferred, count: deferredCount))
        deferredCount = 0
    }

    var reportedUsage: ReportedUsage {
        scanDeferred()
        var usage = ReportedUsage(
            inputTokens: scanner[.prompt], outputTokens: scanner[.completion] ?? scanner[.output],
            cachedTokens: hidesCache ? nil : scanner[.cached], finish: scanner.finish)
        if usage.inputTokens != nil { return usage }
        // Anthropic's input count excludes cached tokens. OpenAI's includes them.
        usage.inputTokens = scanner[.input].map { $0 + (scanner[.cacheRead] ?? 0) + (scanner[.cacheCreation] ?? 0) }
        if !hidesCache { usage.cachedTokens = scanner[.cacheRead] ?? usage.cachedTokens }
        // Some rerankers report only the total.
        usage.inputTokens = usage.inputTokens ?? scanner[.total].map { max($0 - (usage.outputTokens ?? 0), 0) }
        return usage
    }

    /// Whether a response that is no stream has a member `error`, which may be null.
    var hasErrorMember: Bool { scanner.hasErrorMember }

    /// Whether the server gave up on the response, although it ended it in the usual way.
    var wasAborted: Bool {
        scanDeferred()
        return scanner.finish.map(Self.isAbort) ?? false
    }

    static func isAbort(finishReason: String) -> Bool { finishReason == "abort" || finishReason == "error" }
}

extension TokenCount {
    /// Reads the usage from a complete response. Missing counts are zero.
    public init(reportedBy response: [UInt8]) {
        let tap = ResponseTap()
        response.withUnsafeBytes { _ = tap.observe($0, now: 1) }
        let reportedUsage = tap.reportedUsage
        self.init(
            input: reportedUsage.inputTokens ?? 0, output: reportedUsage.outputTokens ?? 0,
            cached: reportedUsage.cachedTokens ?? 0,
            isEstimated: reportedUsage.inputTokens == nil)
    }
}
