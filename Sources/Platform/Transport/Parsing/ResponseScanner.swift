import Glibc

/// Finds what a response says about itself: its token counts, its finish reason and its model's name.
///
/// It follows the structure of a JSON object, or of the data of server-sent events, through parts of any size, and reads each byte once. Only
/// the response's own members count. A member of the same name inside `metadata`, a tool's arguments or a schema comes from the client.
public struct ResponseScanner: Sendable {
    /// The members of `usage` objects that are read.
    public enum Count: UInt8, Sendable {
        case prompt, completion, total, cached, input, output, cacheRead, cacheCreation
    }

    /// Why generation ended, such as `stop`, `length` or `end_turn`.
    public private(set) var finish: String?
    /// Whether the response has a member `error`, of any value.
    public private(set) var hasErrorMember = false
    /// Whether a member may be `CacheEvidence`, since `takeAllClear` was last called.
    private var sawCacheEvidence = false
    private var stopsAtModelName = false
    /// Whether the next byte belongs to the text of the model's name.
    private var isInModelName = false
    /// -1 if not reported. A later event's count replaces an earlier one's.
    private var counts = InlineArray<8, Int32>(repeating: -1)

    private enum Mode: UInt8 {
        /// Before a response that is no stream.
        case start
        /// At the start of a line, of which `matched` bytes equal `data:`.
        case lineStart
        case otherLine, structure, string, escape
        /// After the response's object, or in a response that is no JSON object.
        case ended
    }

    /// The containers whose members are read.
    private enum Place: UInt8 {
        case outside, root, envelope, choices, choice, delta, usage, usageDetails
    }

    /// The member whose value comes next.
    private enum Member {
        case other, finish, model
        case container(Place)
        case count(Count)
    }

    private let isEventStream: Bool
    private var mode: Mode
    private var matched: UInt8 = 0
    private var followsCarriageReturn = false
    /// The open containers that are read, three bits each, the innermost lowest.
    private var places: UInt16 = 0
    /// How many containers that are not read are open inside them.
    private var skippedDepth = 0
    private var member = Member.other
    private var expectsValue = false
    /// The digits of a count so far, or -1.
    private var number: Int32 = -1
    /// The start of a string that a part has ended in. `wordCount` exceeds the capacity for a longer one.
    private var word = InlineArray<32, UInt8>(repeating: 0)
    private var wordCount = 0

    public init(isEventStream: Bool) {
        self.isEventStream = isEventStream
        mode = isEventStream ? .lineStart : .start
    }

    public subscript(_ count: Count) -> Int? {
        counts[Int(count.rawValue)] < 0 ? nil : Int(counts[Int(count.rawValue)])
    }

    /// Whether all since the last call ends outside of an object, and certainly has no `CacheEvidence`.
    public mutating func takeAllClear() -> Bool {
        defer { sawCacheEvidence = false }
        return !sawCacheEvidence && places == 0 && skippedDepth == 0
    }

    /// Reads the next part of the response.
    public mutating func scan(_ part: UnsafeRawBufferPointer) {
        guard let bytes = part.baseAddress?.assumingMemoryBound(to: UInt8.self) else { return }
        var at = 0
        while at < part.count { at = advance(bytes, from: at, to: part.count) }
    }

    /// Reads the next part, and appends it to `output` with another name for the model.
    ///
    /// - Parameter name: JSON-escaped, without quotes.
    public mutating func scan(_ part: UnsafeRawBufferPointer, renamingModelTo name: String, into output: inout ByteBuffer) {
        guard let bytes = part.baseAddress?.assumingMemoryBound(to: UInt8.self) else { return }
        stopsAtModelName = true
        var at = 0
        while at < part.count {
            let (start, wasInName) = (at, isInModelName)
            at = advance(bytes, from: at, to: part.count)
            if wasInName { continue }
            output.append(UnsafeRawBufferPointer(rebasing: part[start..<at]))
            if isInModelName { output.append(name) }
        }
    }

    /// Reads up to `end`, or to where the model's name begins or ends, and returns that offset.
    private mutating func advance(_ bytes: UnsafePointer<UInt8>, from start: Int, to end: Int) -> Int {
        var at = start
        let wasInName = isInModelName
        while at < end, isInModelName == wasInName {
            switch mode {
            case .structure:
                at = skippedDepth > 0 ? skipStructure(bytes, from: at, to: end) : readStructure(bytes, from: at, to: end)
            case .string: at = readString(bytes, from: at, stop: findStringEnd(bytes, from: at, to: end), to: end)
            case .escape: (mode, at) = (.string, at &+ 1)
            case .lineStart:
                readLineStart(bytes[at])
                at &+= 1
            case .otherLine:
                at = ByteStops.lineEnd.find(in: bytes, from: at, to: end)
                if at < end { at = readLineEnd(bytes, at: at) }
            case .start:
                if bytes[at] > 0x20 { mode = bytes[at] == UInt8(ascii: "{") ? .structure : .ended } else { at &+= 1 }
            case .ended: at = end
            }
        }
        return at
    }

    // MARK: Lines

    private mutating func readLineStart(_ byte: UInt8) {
        let prefix: StaticString = "data:"
        if byte == 10 || byte == 13 {
            // A blank line ends the event.
            if matched == 0, byte == 13 || !followsCarriageReturn { (places, skippedDepth, member) = (0, 0, .other) }
            matched = 0
        } else if byte != prefix.utf8Start[Int(matched)] {
            mode = .otherLine
        } else {
            matched &+= 1
            if matched == prefix.utf8CodeUnitCount { mode = .structure }
        }
        followsCarriageReturn = byte == 13
    }

    /// Reads a control character, which may end a line of a stream.
    private mutating func readLineEnd(_ bytes: UnsafePointer<UInt8>, at: Int) -> Int {
        if isEventStream, bytes[at] == 10 || bytes[at] == 13 {
            (mode, matched, followsCarriageReturn) = (.lineStart, 0, bytes[at] == 13)
        }
        return at &+ 1
    }

    // MARK: JSON

    private var place: Place { Place(rawValue: UInt8(places & 7)) ?? .outside }

    /// Reads the members of the containers that are read, up to one that is not, a string that needs `readString`, or a line's end.
    @inline(__always)
    private mutating func readStructure(_ bytes: UnsafePointer<UInt8>, from start: Int, to end: Int) -> Int {
        var at = start
        while at < end {
            let byte = bytes[at]
            at &+= 1
            if byte == UInt8(ascii: "\"") {
                if expectsValue, case .model = member {
                    (mode, wordCount, isInModelName) = (.string, 0, true)
                    return at
                }
                let stop = findStringEnd(bytes, from: at, to: end)
                guard stop < end, bytes[stop] == byte else { return beginString(bytes, from: at, stop: stop, to: end) }
                take(UnsafeRawBufferPointer(start: bytes + at, count: stop &- at))
                at = stop &+ 1
                if at < end, bytes[at] == UInt8(ascii: ":") {
                    expectsValue = true
                    at = Self.afterSeparator(bytes, at: at &+ 1, end)
                }
            } else if byte == UInt8(ascii: ",") {
                endValue()
                at = Self.afterSeparator(bytes, at: at, end)
            } else if ByteClass.isDigit(byte) {
                readDigit(byte)
            } else if byte | 0x20 == UInt8(ascii: "{") {
                open(isObject: byte == UInt8(ascii: "{"))
                if skippedDepth > 0 { break }
            } else if byte | 0x20 == UInt8(ascii: "}") {
                close()
                if mode != .structure { break }
            } else if byte == UInt8(ascii: ":") {
                expectsValue = true
            } else if byte == 10 || byte == 13 {
                return readLineEnd(bytes, at: at &- 1)
            } else if byte > 0x20 {
                member = .other
            }
        }
        return at
    }

    /// Passes over a container that is not read, up to its end, a string that needs `readString`, or a line's end.
    @inline(__always)
    private mutating func skipStructure(_ bytes: UnsafePointer<UInt8>, from start: Int, to end: Int) -> Int {
        var at = start
        while true {
            at = ByteStops.structure.find(in: bytes, from: at, to: end)
            if at == end { return at }
            let byte = bytes[at]
            at &+= 1
            if byte == UInt8(ascii: "\"") {
                let stop = findStringEnd(bytes, from: at, to: end)
                guard stop < end, bytes[stop] == byte else { return beginString(bytes, from: at, stop: stop, to: end) }
                at = stop &+ 1
            } else if byte < 0x20 {
                return readLineEnd(bytes, at: at &- 1)
            } else {
                skippedDepth &+= byte | 0x20 == UInt8(ascii: "{") ? 1 : -1
                if skippedDepth == 0 { return leaveSkipped(at: at) }
            }
        }
    }

    private mutating func leaveSkipped(at: Int) -> Int {
        if places == 0 { mode = isEventStream ? .otherLine : .ended }
        return at
    }

    /// Skips the one space that many servers write after a colon or comma.
    @inline(__always)
    private static func afterSeparator(_ bytes: UnsafePointer<UInt8>, at: Int, _ end: Int) -> Int {
        at < end && bytes[at] == 0x20 ? at &+ 1 : at
    }

    @inline(__always)
    private mutating func open(isObject: Bool) {
        let inner: Place? =
            switch (place, member) {
            case (.outside, _): .root
            case (.choices, _): .choice
            case (_, .container(let named)): named
            default: nil
            }
        (member, expectsValue) = (.other, false)
        if let inner, isObject == (inner != .choices) {
            places = places &<< 3 | UInt16(inner.rawValue)
        } else {
            skippedDepth &+= 1
        }
    }

    @inline(__always)
    private mutating func close() {
        endValue()
        places &>>= 3
        if places == 0 { mode = isEventStream ? .otherLine : .ended }
    }

    /// A count is a whole number of at most nine digits.
    @inline(__always)
    private mutating func readDigit(_ byte: UInt8) {
        if number < 100_000_000 { number = max(number, 0) &* 10 &+ Int32(byte &- 48) } else { member = .other }
    }

    @inline(__always)
    private mutating func endValue() {
        if number >= 0, case .count(let count) = member { counts[Int(count.rawValue)] = number }
        (member, expectsValue, number) = (.other, false, -1)
    }

    /// Begins a string that has an escape, or that the part ends in. Nothing but plain text lies before `stop`.
    @inline(never)
    private mutating func beginString(_ bytes: UnsafePointer<UInt8>, from start: Int, stop: Int, to end: Int) -> Int {
        (mode, wordCount) = (.string, 0)
        return readString(bytes, from: start, stop: stop, to: end)
    }

    /// Reads the rest of a string up to `at`, which is its end, an escape or the end of the part.
    @inline(__always)
    private mutating func readString(_ bytes: UnsafePointer<UInt8>, from start: Int, stop at: Int, to end: Int) -> Int {
        let text = UnsafeRawBufferPointer(start: bytes + start, count: at &- start)
        guard at < end else {
            remember(text)
            return at
        }
        if bytes[at] == 0x5C {
            // No name or reason of interest has an escape.
            (mode, wordCount) = (.escape, word.count &+ 1)
            return at &+ 1
        }
        guard !isInModelName else {
            (isInModelName, member) = (false, .other)
            return at
        }
        guard bytes[at] == 0x22 else {
            // Nor has any a control character.
            wordCount = word.count &+ 1
            return readLineEnd(bytes, at: at)
        }
        mode = .structure
        if skippedDepth == 0 { takeRemembered(endingIn: text) }
        return at &+ 1
    }

    private mutating func remember(_ text: UnsafeRawBufferPointer) {
        if wordCount &+ text.count <= word.count {
            for (index, byte) in text.enumerated() { word[wordCount &+ index] = byte }
        }
        wordCount = min(wordCount &+ text.count, word.count &+ 1)
    }

    @inline(never)
    private mutating func takeRemembered(endingIn text: UnsafeRawBufferPointer) {
        remember(text)
        guard wordCount <= word.count else { return member = .other }
        let whole = word
        withUnsafeBytes(of: whole) { take(UnsafeRawBufferPointer(rebasing: $0[..<wordCount])) }
    }

    /// Takes a whole string: a member's name, or its value.
    @inline(__always)
    private mutating func take(_ text: UnsafeRawBufferPointer) {
        guard expectsValue else {
            if text.equals("error"), place == .root { hasErrorMember = true }
            member = member(named: text)
            if mayBeCacheEvidence(text) { sawCacheEvidence = true }
            return
        }
        if case .finish = member, let reason = Self.keyword(text) { finish = reason }
        member = .other
    }

    /// - Parameter name: that of `member`.
    @inline(__always)
    private func mayBeCacheEvidence(_ name: UnsafeRawBufferPointer) -> Bool {
        switch (member, place) {
        case (.count(let count), _): count == .cached || count == .cacheRead || count == .cacheCreation
        case (.other, .usage), (.other, .usageDetails): true
        case (.other, .root), (.other, .envelope): CacheEvidence.isMember(name)
        default: false
        }
    }

    @inline(__always)
    private func member(named name: UnsafeRawBufferPointer) -> Member {
        switch place {
        case .root, .envelope:
            if name.equals("usage") { return .container(.usage) }
            if name.equals("model") { return stopsAtModelName ? .model : .other }
            if name.equals("stop_reason") { return .finish }
            if place == .envelope { break }
            if name.equals("choices") { return .container(.choices) }
            if name.equals("delta") { return .container(.delta) }
            // The events of the Responses and Messages APIs wrap the object that a response without a stream has at the top.
            if isEventStream, name.equals("response") || name.equals("message") { return .container(.envelope) }
        case .choice: if name.equals("finish_reason") { return .finish }
        case .delta: if name.equals("stop_reason") { return .finish }
        case .usage:
            if name.equals("prompt_tokens") { return .count(.prompt) }
            if name.equals("completion_tokens") { return .count(.completion) }
            if name.equals("total_tokens") { return .count(.total) }
            if name.equals("input_tokens") { return .count(.input) }
            if name.equals("output_tokens") { return .count(.output) }
            if name.equals("cached_tokens") { return .count(.cached) }
            if name.equals("cache_read_input_tokens") { return .count(.cacheRead) }
            if name.equals("cache_creation_input_tokens") { return .count(.cacheCreation) }
            if name.equals("prompt_tokens_details") || name.equals("input_tokens_details") {
                return .container(.usageDetails)
            }
        case .usageDetails: if name.equals("cached_tokens") { return .count(.cached) }
        case .outside, .choices: break
        }
        return .other
    }

    /// The text if it is a word such as `end_turn`, and not a sentence for the user.
    private static func keyword(_ text: UnsafeRawBufferPointer) -> String? {
        // Nearly all answers end so, and a literal needs no decoding.
        if text.equals("stop") { return "stop" }
        let isWord = text.allSatisfy { ByteClass.isDigit($0) || ($0 | 0x20) &- 97 < 26 || $0 == 0x5F || $0 == 0x2D }
        return isWord && (1...32).contains(text.count) ? String(decoding: text, as: UTF8.self) : nil
    }

    /// The offset of a string's closing quote, of an earlier escape or line end, or `end`. Most strings are short.
    @inline(__always)
    private func findStringEnd(_ bytes: UnsafePointer<UInt8>, from start: Int, to end: Int) -> Int {
        if start &+ 16 <= end, let offset = ByteStops.stringEnd.first(in: bytes + start) { return start &+ offset }
        return isEventStream
            ? ByteStops.stringEnd.find(in: bytes, from: start, to: end) : Self.findClosingQuote(bytes, from: start, to: end)
    }

    /// Passes over escapes, except for a backslash that the part ends in.
    @inline(never)
    private static func findClosingQuote(_ bytes: UnsafePointer<UInt8>, from start: Int, to end: Int) -> Int {
        var from = start
        while true {
            let at = memchr(bytes + from, 0x22, end &- from).map { UnsafeRawPointer($0) - UnsafeRawPointer(bytes) } ?? end
            var backslashes = 0
            while at &- backslashes > from, bytes[at &- backslashes &- 1] == 0x5C { backslashes &+= 1 }
            if backslashes.isMultiple(of: 2) { return at }
            if at == end { return at &- 1 }
            from = at &+ 1
        }
    }
}

extension UnsafeRawBufferPointer {
    @inline(__always)
    fileprivate func equals(_ word: StaticString) -> Bool {
        guard count == word.utf8CodeUnitCount, let baseAddress else { return false }
        return memcmp(baseAddress, word.utf8Start, word.utf8CodeUnitCount) == 0
    }
}
