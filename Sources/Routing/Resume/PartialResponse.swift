import Base
import Transport

/// Tracks what a client has received of a streamed chat completion, so that another site can continue it if the stream breaks.
///
/// The first site's events pass unchanged. A later site's events are made part of the same response: they carry the first site's `id`, `created`
/// and `model`, do not repeat the role, and their usage includes the earlier output. Used only for requests that ask for it (`Mesh-Resume:
/// continue`).
final class PartialResponse {
    /// Maximum text kept for one response, in bytes of escaped JSON. A longer response is not continued.
    static let maxTextBytes = 1 << 20
    /// Maximum number of times that one response is continued.
    static let maxContinuations = 3

    let plan: ResumePlan
    /// Events ready to be sent to the client.
    private(set) var output: [UInt8] = []
    /// Text events delivered to the client, which approximates the number of tokens.
    private(set) var tokens = 0
    /// Whether `data: [DONE]` has been added to the output.
    private(set) var isFinished = false
    /// Whether the response head has been sent to the client.
    var isHeadSent = false
    /// How many sites have continued the response.
    private(set) var continuations = 0

    private var observer = StreamObserver()
    private var text: [UInt8] = []
    /// The number of trailing events in `text` that were only whitespace.
    private var blankTokens = 0
    /// Whether the response has content that a text prefix cannot express.
    private var isUnresumable = false
    private var hasFinishReason = false
    private var hasUsage = false
    private var identity: (id: [UInt8], created: [UInt8], model: [UInt8])?

    /// The comment that announces the continuing site to the client; nil once it is sent.
    private var announcement: String?
    /// Tokens of the prefix that the continuing site was given.
    private var prefixTokens = 0
    /// Whether the continuing site is asked only for the end of the response.
    private var sendsEndOnly = false
    /// Trailing whitespace that the continuing site was not given and may generate again.
    private var overlap = WhitespaceOverlap([])

    init(_ plan: ResumePlan) { self.plan = plan }

    /// Fails if the request's response could not be continued elsewhere.
    convenience init?(of body: UnsafeRawBufferPointer) {
        guard let plan = ResumePlan(body) else { return nil }
        self.init(plan)
    }

    var canResume: Bool { !isUnresumable && !isFinished && continuations < Self.maxContinuations }

    /// Whether all text has arrived and only the end is missing.
    private var isOnlyEndMissing: Bool { hasFinishReason || plan.limit.map { tokens >= $0 } ?? false }

    /// Whether only the final `[DONE]` event is missing.
    var isOnlyDoneMissing: Bool { hasFinishReason && (hasUsage || !plan.wantsUsage) && !isFinished }

    /// Whether there is any text to continue from.
    var hasText: Bool { text.count > WhitespaceOverlap.trailingSpace(text).bytes }

    /// The edits to the request body that make a site continue from what the client has.
    func splices(_ style: PrefixStyle) -> [BodySplice] {
        let prefixBytes = text.count - WhitespaceOverlap.trailingSpace(text).bytes
        return plan.splices(
            text: Array(text[..<prefixBytes]), tokens: tokens - blankTokens, style: style,
            tokenCap: isOnlyEndMissing ? 1 : nil)
    }

    /// Switches to a site that continues the response.
    func switchSite(at site: String) {
        let printable = String(site.unicodeScalars.filter { $0.value >= 32 && $0.value != 127 })
        announcement = ": continued at site \(printable)\n\n"
        overlap = WhitespaceOverlap(WhitespaceOverlap.trailingSpace(text).space)
        prefixTokens = tokens - blankTokens
        sendsEndOnly = isOnlyEndMissing
    }

    /// Whether the client has received anything from the current site.
    var hasOutputFromCurrentSite: Bool { isContinuing ? announcement == nil : isHeadSent }

    /// Announces the continuing site before its first event, and counts the continuation.
    private func announce() {
        guard let announcement else { return }
        output += Array(announcement.utf8)
        self.announcement = nil
        continuations += 1
    }

    /// Clears the output after it was sent.
    func sent() {
        output.withUnsafeBytes { observer.observe($0) }
        output.removeAll(keepingCapacity: true)
    }

    /// The delivered token count reported to the client, including reasoning and the like.
    var tokensDelivered: Int { observer.tokens }

    /// Consumes complete events from a site and appends those for the client to `output`.
    ///
    /// - Returns: The fault that ends the stream; nil if there is none.
    func take(_ events: UnsafeRawBufferPointer) -> ReportedStreamFault? {
        var events = EventData(events)
        while let event = events.next() {
            if isFinished { return nil }
            guard let data = event.data else {
                if !event.isBlank { output.append(contentsOf: event.bytes) }
                continue
            }
            if data.elementsEqual("[DONE]".utf8) {
                if !hasFinishReason, isContinuing {
                    return ReportedStreamFault(
                        code: "upstream_truncated", message: "the stream sent [DONE] without a finish reason")
                }
                announce()
                isFinished = true
                output.append(contentsOf: event.bytes)
                continue
            }
            guard !event.isSplit, let chunk = try? ChatChunk.scan(data) else {
                if isContinuing { return markUnresumable("an event is not a chat completion chunk") }
                isUnresumable = true
                output.append(contentsOf: event.bytes)
                continue
            }
            if let error = chunk.error { return ReportedStreamFault(data, error: error) }
            if let fault = isContinuing ? takeContinuation(chunk, data) : takeFirst(chunk, data, event.bytes) {
                return fault
            }
        }
        return nil
    }

    private var isContinuing: Bool { announcement != nil || continuations > 0 }

    private func markUnresumable(_ message: String) -> ReportedStreamFault {
        isUnresumable = true
        return ReportedStreamFault(code: "continuation_unfit", message: message)
    }

    private func takeFirst(_ chunk: ChatChunk, _ data: UnsafeRawBufferPointer, _ bytes: UnsafeRawBufferPointer)
        -> ReportedStreamFault?
    {
        if identity == nil {
            func value(_ range: Range<Int>?) -> [UInt8] { range.map { Array(data[$0]) } ?? [] }
            identity = (value(chunk.id), value(chunk.created), value(chunk.model))
        }
        record(chunk, content: chunk.content.map { UnsafeRawBufferPointer(rebasing: data[$0]) })
        if plan.wantsUsage || !UsageEvent.isUsageChunk(chunk) { output.append(contentsOf: bytes) }
        return nil
    }

    /// Records what the client receives.
    private func record(_ chunk: ChatChunk, content: UnsafeRawBufferPointer?) {
        if !chunk.isPlain { isUnresumable = true }
        if chunk.finishReason != nil { hasFinishReason = true }
        if chunk.usage.isPresent, chunk.choices == 0 { hasUsage = true }
        guard let content, !content.isEmpty else { return }
        tokens += 1
        guard !isUnresumable, text.count + content.count <= Self.maxTextBytes else {
            isUnresumable = true
            text = []
            return
        }
        text.append(contentsOf: content)
        blankTokens = WhitespaceOverlap.isSpace(content) ? blankTokens + 1 : 0
    }

    private func takeContinuation(_ chunk: ChatChunk, _ data: UnsafeRawBufferPointer) -> ReportedStreamFault? {
        guard chunk.isPlain else { return markUnresumable("the server continued with something other than text") }
        if !plan.wantsUsage, UsageEvent.isUsageChunk(chunk) { return nil }
        var content = chunk.content.map { Array(data[$0]) } ?? []
        let isFinalChunk = chunk.finishReason != nil && !hasFinishReason
        if isOnlyEndMissing { content = [] } else { content = overlap.join(content) }
        // Drop events with nothing new for the client: a repeated role, whitespace or end.
        guard !content.isEmpty || isFinalChunk || chunk.usage.isPresent || (chunk.choices == 0 && chunk.delta == nil) else {
            return nil
        }
        announce()
        var splices: [BodySplice] = []
        if let identity {
            for (range, value) in [
                (chunk.id, identity.id), (chunk.created, identity.created), (chunk.model, identity.model),
            ] {
                if let range, !value.isEmpty { splices.append(BodySplice(range, value)) }
            }
        }
        if let delta = chunk.delta {
            splices.append(
                BodySplice(
                    delta, content.isEmpty ? Array("{}".utf8) : Array(#"{"content":""#.utf8) + content + Array(#""}"#.utf8)))
        }
        if let reason = chunk.finishReason {
            if !isFinalChunk {
                splices.append(BodySplice(reason, Array("null".utf8)))
            } else if sendsEndOnly {
                splices.append(BodySplice(reason, Array(#""length""#.utf8)))
            }
        }
        splices += usage(chunk.usage, data)
        content.withUnsafeBytes { record(chunk, content: $0) }
        output += Array("data: ".utf8)
        output += splices.sorted { $0.range.lowerBound < $1.range.lowerBound }.applied(in: data)
        output += Array("\n\n".utf8)
        return nil
    }

    /// Adjusts usage to cover the whole response: the prefix given to this site counts as output, not as prompt.
    private func usage(_ usage: ChatChunk.Usage, _ data: UnsafeRawBufferPointer) -> [BodySplice] {
        func number(_ range: Range<Int>?) -> Int? {
            range.flatMap { Int(String(decoding: data[$0], as: UTF8.self)) }.map { Swift.min(Swift.max($0, 0), 1 << 40) }
        }
        let prompt = number(usage.promptTokens).map { max($0 - prefixTokens, 0) }
        // If only the end was missing, the one token that had to be requested is not delivered.
        let completion = number(usage.completionTokens).map { sendsEndOnly ? tokens : prefixTokens + $0 }
        var splices: [BodySplice] = []
        func put(_ range: Range<Int>?, _ value: Int?) {
            if let range, let value { splices.append(BodySplice(range, Array("\(value)".utf8))) }
        }
        put(usage.promptTokens, prompt)
        put(usage.completionTokens, completion)
        if let prompt, let completion { put(usage.totalTokens, prompt + completion) }
        return splices
    }
}

/// The boundary between one site's text and the next site's.
///
/// Trailing whitespace of the delivered text is not given to the next site: many chat templates strip it, and a token is seldom split before a
/// space. The site generates it again, and the duplicate is dropped. All text is JSON-escaped, without quotes.
struct WhitespaceOverlap {
    /// The whitespace that is still expected again: spaces, tabs and line ends.
    private var space: ArraySlice<UInt8>

    init(_ space: [UInt8]) { self.space = space[...] }

    /// The part of new text that the client does not have yet.
    mutating func join(_ content: [UInt8]) -> [UInt8] {
        var at = 0
        while let wanted = space.first, let (character, length) = Self.spaceCharacter(content[at...]), character == wanted {
            space.removeFirst()
            at += length
        }
        // Once other text appears, no more repeated whitespace is expected.
        if at < content.count { space = [] }
        return Array(content[at...])
    }

    /// A text's trailing whitespace with its escapes decoded, and its length in the text.
    static func trailingSpace(_ text: [UInt8]) -> (space: [UInt8], bytes: Int) {
        var space: [UInt8] = []
        var end = text.count
        while end > 0 {
            if text[end - 1] == 0x20 {
                space.append(0x20)
                end -= 1
            } else if end >= 2, let character = escapedSpace(text[end - 1]), backslashes(before: end - 1, in: text) % 2 == 1
            {
                space.append(character)
                end -= 2
            } else {
                break
            }
        }
        return (space.reversed(), text.count - end)
    }

    /// Whether the text is only whitespace.
    static func isSpace(_ content: UnsafeRawBufferPointer) -> Bool {
        var rest = Array(content)[...]
        while let (_, length) = spaceCharacter(rest) { rest = rest.dropFirst(length) }
        return rest.isEmpty
    }

    private static func spaceCharacter(_ text: ArraySlice<UInt8>) -> (UInt8, Int)? {
        guard let first = text.first else { return nil }
        if first == 0x20 { return (0x20, 1) }
        guard first == 0x5C, let second = text.dropFirst().first, let character = escapedSpace(second) else { return nil }
        return (character, 2)
    }

    private static func escapedSpace(_ letter: UInt8) -> UInt8? {
        switch letter {
        case UInt8(ascii: "n"): 10
        case UInt8(ascii: "r"): 13
        case UInt8(ascii: "t"): 9
        default: nil
        }
    }

    private static func backslashes(before end: Int, in text: [UInt8]) -> Int {
        var count = 0
        while count < end, text[end - 1 - count] == 0x5C { count += 1 }
        return count
    }
}

/// Why a stream failed from some event on, as the stream reports it.
struct ReportedStreamFault: Error, Equatable {
    var code: String
    var message: String

    init(code: String, message: String) {
        self.code = code
        self.message = message
    }

    /// Parses an error event: a node's `mesh_stream_interrupted`, or a server's own error.
    ///
    /// - Parameter error: The range of the event's `error` value.
    init(_ data: UnsafeRawBufferPointer, error: Range<Int>) {
        var fields = ErrorFields(bytes: data)
        // A server's error may be just a string.
        try? JSONScanner.object(data, in: error, visitor: &fields)
        let isFromNode = fields.type == "mesh_stream_interrupted"
        code = isFromNode ? fields.code ?? "upstream_lost" : "upstream_error"
        message = fields.message ?? "the server reported an error"
    }
}

private struct ErrorFields: JSONFieldVisitor {
    let bytes: UnsafeRawBufferPointer
    var message: String?
    var type: String?
    var code: String?

    mutating func field(key: Range<Int>, value: Range<Int>, kind: JSONKind) throws(JSONSyntaxError) {
        guard kind == .string, key.count <= 64 else { return }
        let text = JSONScanner.text(bytes, in: (value.lowerBound + 1)..<(value.upperBound - 1))
        switch JSONScanner.text(bytes, in: key) {
        case "message": message = String(text.prefix(2000))
        case "type": type = text
        case "code": code = String(text.prefix(100))
        default: break
        }
    }
}
