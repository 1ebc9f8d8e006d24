import Base
import Dialects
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
    /// Tokens delivered to the client: the server's count if its events have one, otherwise one for each event with text.
    private(set) var tokens = 0
    /// Whether `data: [DONE]` has been added to the output.
    private(set) var isFinished = false
    /// Whether the response head has been sent to the client.
    var isHeadSent = false
    /// How many sites have continued the response.
    private(set) var continuations = 0

    private var observer = StreamObserver()
    private var text: [UInt8] = []
    /// The tokens of the trailing events in `text` that were only whitespace.
    private var blankTokens = 0
    /// Whether the response has content that a text prefix cannot express.
    private var isUnresumable = false
    private var hasFinishReason = false
    private var hasUsage = false
    /// Whether the current site has counts in its events with text.
    private var hasRunningUsage = false
    private var identity: (id: [UInt8], created: [UInt8], model: [UInt8])?

    /// The comment that announces the continuing site to the client; nil once it is sent.
    private var announcement: String?
    /// Tokens of the prefix that the continuing site was given.
    private var prefixTokens = 0
    /// The first site's count of the prompt, if it has reported one.
    private var promptTokens: Int?
    /// The output tokens that the current site has reported so far.
    private var reportedTokens = 0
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
        (reportedTokens, hasRunningUsage) = (0, false)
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
    func take(_ events: UnsafeRawBufferPointer) -> StreamFault? {
        var events = EventData(events)
        while let event = events.next() {
            if isFinished { return nil }
            guard let data = event.data else {
                if !event.isBlank { output.append(contentsOf: event.bytes) }
                continue
            }
            if data.elementsEqual("[DONE]".utf8) {
                if !hasFinishReason, isContinuing {
                    return StreamFault(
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
            if chunk.error != nil, let fault = StreamFault(event) { return fault }
            if let reason = chunk.finishReason.map({ JSONScanner.text(data, in: $0.dropFirst().dropLast()) }),
                ResponseTap.isAbort(finishReason: reason)
            {
                return .aborted
            }
            if let fault = isContinuing ? takeContinuation(chunk, data) : takeFirst(chunk, data, event.bytes) {
                return fault
            }
        }
        return nil
    }

    private var isContinuing: Bool { announcement != nil || continuations > 0 }

    private func markUnresumable(_ message: String) -> StreamFault {
        isUnresumable = true
        return StreamFault(code: "continuation_unfit", message: message)
    }

    private func takeFirst(_ chunk: ChatChunk, _ data: UnsafeRawBufferPointer, _ bytes: UnsafeRawBufferPointer)
        -> StreamFault?
    {
        if identity == nil {
            func value(_ range: Range<Int>?) -> [UInt8] { range.map { Array(data[$0]) } ?? [] }
            identity = (value(chunk.id), value(chunk.created), value(chunk.model))
        }
        promptTokens = Self.number(data, chunk.usage.promptTokens) ?? promptTokens
        let content = chunk.content.map { UnsafeRawBufferPointer(rebasing: data[$0]) }
        record(chunk, content: content, tokens: newTokens(in: chunk, data))
        guard plan.wantsUsage || !UsageEvent.isUsageChunk(chunk) else { return nil }
        if let unwanted = unwantedUsage(in: chunk) {
            output += Array("data: ".utf8) + [unwanted].applied(in: data) + Array("\n\n".utf8)
        } else {
            output.append(contentsOf: bytes)
        }
        return nil
    }

    /// The tokens of an event with text. Servers may send several in one.
    private func newTokens(in chunk: ChatChunk, _ data: UnsafeRawBufferPointer) -> Int {
        guard chunk.content != nil, let total = Self.number(data, chunk.usage.completionTokens), total > reportedTokens
        else {
            return 1
        }
        defer { reportedTokens = total }
        return total - reportedTokens
    }

    /// The edit that removes the running count which this node has asked for, and the client has not.
    private func unwantedUsage(in chunk: ChatChunk) -> BodySplice? {
        guard !plan.wantsRunningUsage, chunk.choices > 0, let range = chunk.usage.range else { return nil }
        // Some servers have the usage of the whole response in its last event with a choice.
        if chunk.finishReason != nil, plan.wantsUsage, !hasRunningUsage { return nil }
        hasRunningUsage = true
        return BodySplice(range, Array("null".utf8))
    }

    private static func number(_ data: UnsafeRawBufferPointer, _ range: Range<Int>?) -> Int? {
        range.flatMap { Int(String(decoding: data[$0], as: UTF8.self)) }.map { min(max($0, 0), 1 << 40) }
    }

    /// Records what the client receives.
    private func record(_ chunk: ChatChunk, content: UnsafeRawBufferPointer?, tokens added: Int) {
        if !chunk.isPlain { isUnresumable = true }
        if chunk.finishReason != nil { hasFinishReason = true }
        if chunk.usage.isPresent, chunk.choices == 0 { hasUsage = true }
        guard let content, !content.isEmpty else { return }
        tokens += added
        guard !isUnresumable, text.count + content.count <= Self.maxTextBytes else {
            isUnresumable = true
            text = []
            return
        }
        text.append(contentsOf: content)
        blankTokens = WhitespaceOverlap.isSpace(content) ? blankTokens + added : 0
    }

    private func takeContinuation(_ chunk: ChatChunk, _ data: UnsafeRawBufferPointer) -> StreamFault? {
        guard chunk.isPlain else { return markUnresumable("the server continued with something other than text") }
        if !plan.wantsUsage, UsageEvent.isUsageChunk(chunk) { return nil }
        let (added, unwanted) = (newTokens(in: chunk, data), unwantedUsage(in: chunk))
        var content = chunk.content.map { Array(data[$0]) } ?? []
        let isFinalChunk = chunk.finishReason != nil && !hasFinishReason
        if isOnlyEndMissing { content = [] } else { content = overlap.join(content) }
        // Drop events with nothing new for the client: a repeated role, whitespace or end.
        guard
            !content.isEmpty || isFinalChunk || chunk.usage.isPresent && unwanted == nil
                || (chunk.choices == 0 && chunk.delta == nil)
        else {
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
        splices += unwanted.map { [$0] } ?? usage(chunk.usage, data)
        content.withUnsafeBytes { record(chunk, content: $0, tokens: added) }
        output += Array("data: ".utf8)
        output += splices.sorted { $0.range.lowerBound < $1.range.lowerBound }.applied(in: data)
        output += Array("\n\n".utf8)
        return nil
    }

    /// Adjusts usage to cover the whole response: the prefix given to this site counts as output, not as prompt.
    private func usage(_ usage: ChatChunk.Usage, _ data: UnsafeRawBufferPointer) -> [BodySplice] {
        let prompt = Self.number(data, usage.promptTokens).map { promptTokens ?? max($0 - prefixTokens, 0) }
        // If only the end was missing, the one token that had to be requested is not delivered.
        let completion = Self.number(data, usage.completionTokens).map { sendsEndOnly ? tokens : prefixTokens + $0 }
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
