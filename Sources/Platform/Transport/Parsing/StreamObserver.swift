import Glibc

/// Gathers statistics from a stream of OpenAI or Anthropic events without decoding it.
public struct StreamObserver: Sendable {
    /// Number of events with non-empty generated text: `content`, `text`, reasoning or tool-call arguments. It approximates the token count,
    /// since servers send one token per event.
    public private(set) var tokens = 0
    /// Whether the stream signaled its end: `data: [DONE]`, or the final event of the responses, messages, transcription or image routes.
    public private(set) var finished = false

    /// Number of lines that may report an error: the names of such events, and data that begins like an error object.
    public private(set) var errors = 0

    /// Number of Responses API events, which carry sequence numbers.
    public private(set) var responseEvents = 0

    /// Number of data lines without generated text, such as the end marker and server metadata.
    public private(set) var otherData = 0

    /// Whether the current event has been counted.
    private var counted = false
    /// Whether the current event is a Responses API event, in which only `delta` is new text.
    private var countsDeltasOnly = false

    public init() {}

    /// Processes complete events, as delimited by `EventBoundaryScanner`.
    public mutating func observe(_ completeEvents: UnsafeRawBufferPointer) {
        guard let pointer = completeEvents.baseAddress?.assumingMemoryBound(to: UInt8.self) else { return }
        var start = 0
        while start < completeEvents.count {
            let found = memchr(pointer + start, 10, completeEvents.count &- start)
            let end = found.map { UnsafeRawPointer($0) - UnsafeRawPointer(pointer) } ?? completeEvents.count
            lines(pointer + start, end &- start)
            start = end &+ 1
        }
    }

    /// Processes the bytes up to an LF. That is usually one line, but CRs may split it further.
    @inline(__always)
    private mutating func lines(_ pointer: UnsafePointer<UInt8>, _ count: Int) {
        var start = 0
        while start < count, let found = memchr(pointer + start, 13, count &- start) {
            let end = UnsafeRawPointer(found) - UnsafeRawPointer(pointer)
            line(pointer + start, end &- start)
            start = end &+ 1
            if start == count { return }  // the CR of a CRLF
        }
        line(pointer + start, count &- start)
    }

    @inline(__always)
    private mutating func line(_ pointer: UnsafePointer<UInt8>, _ count: Int) {
        if count == 0 {
            counted = false
            countsDeltasOnly = false
        } else if Self.begins(pointer, count, "data:") {
            let skip = count > 5 && pointer[5] == 32 ? 6 : 5
            data(pointer + skip, count &- skip)
        } else if Self.begins(pointer, count, "event:") {
            let skip = count > 6 && pointer[6] == 32 ? 7 : 6
            event(pointer + skip, count &- skip)
        }
    }

    private mutating func event(_ name: UnsafePointer<UInt8>, _ count: Int) {
        if Self.begins(name, count, "response.") {
            countsDeltasOnly = true
            responseEvents &+= 1
        }
        if Self.equals(name, count, "error") || Self.equals(name, count, "response.failed") { errors &+= 1 }
        if Self.equals(name, count, "message_stop") || Self.equals(name, count, "response.completed")
            || Self.equals(name, count, "response.incomplete") || Self.equals(name, count, "response.failed")
            || Self.endsMedia(name, count)
        {
            finished = true
        }
    }

    @inline(__always)
    private mutating func data(_ pointer: UnsafePointer<UInt8>, _ count: Int) {
        if Self.equals(pointer, count, "[DONE]") { finished = true }
        if Self.begins(pointer, count, "{\"error\"") { errors &+= 1 }
        // Transcription events have no `event:` line; the type is in the data.
        if Self.begins(pointer, count, "{\"type\":") { inspectType(pointer + 8, count &- 8) }
        if Self.begins(pointer, count, "{\"object\":") { inspectType(pointer + 10, count &- 10) }
        guard !counted, carriesText(pointer, count) else {
            otherData &+= 1
            return
        }
        counted = true
        tokens &+= 1
    }

    private mutating func inspectType(_ pointer: UnsafePointer<UInt8>, _ count: Int) {
        let skip = count > 1 && pointer[0] == 32 ? 2 : 1
        guard count > skip, pointer[skip &- 1] == 0x22 else { return }
        let name = pointer + skip
        guard let quote = memchr(name, 0x22, count &- skip) else { return }
        let length = UnsafeRawPointer(quote) - UnsafeRawPointer(name)
        if Self.endsMedia(name, length) { finished = true }
        if Self.equals(name, length, "error") { errors &+= 1 }
    }

    /// Whether this is the final event of a transcription, image or speech stream, which need not be followed by `[DONE]`.
    private static func endsMedia(_ name: UnsafePointer<UInt8>, _ count: Int) -> Bool {
        equals(name, count, "transcript.text.done") || equals(name, count, "image_generation.completed")
            || equals(name, count, "image_edit.completed") || equals(name, count, "speech.audio.done")
    }

    /// Checks each `"key":"` with a non-empty string. Quotes inside strings are escaped, so this pattern can only be a member.
    @inline(__always)
    private func carriesText(_ pointer: UnsafePointer<UInt8>, _ count: Int) -> Bool {
        var at = 0
        while at < count, let found = memchr(pointer + at, 0x3A, count &- at) {
            let colon = UnsafeRawPointer(found) - UnsafeRawPointer(pointer)
            at = colon &+ 1
            guard colon >= 6, pointer[colon &- 1] == 0x22 else { continue }
            if at < count, pointer[at] == 32 { at &+= 1 }
            guard at &+ 1 < count, pointer[at] == 0x22, pointer[at &+ 1] != 0x22 else { continue }
            if isTextKey(pointer, colon &- 1) { return true }
        }
        return false
    }

    /// Whether the key that ends before the quote at `end` is one of those that hold generated text.
    @inline(__always)
    private func isTextKey(_ pointer: UnsafePointer<UInt8>, _ end: Int) -> Bool {
        @inline(__always)
        func ends(_ word: StaticString) -> Bool {
            let count = word.utf8CodeUnitCount
            return end >= count && memcmp(pointer + (end &- count), word.utf8Start, count) == 0
        }
        switch pointer[end &- 1] {
        case 0x61: return ends("\"delta")
        case 0x74:
            if countsDeltasOnly { return false }
            return ends("\"content") || ends("\"text") || ends("\"reasoning_content")
        case 0x67: return !countsDeltasOnly && (ends("\"reasoning") || ends("\"thinking"))
        case 0x73: return !countsDeltasOnly && ends("\"arguments")
        case 0x6C: return !countsDeltasOnly && ends("\"refusal")
        case 0x6E: return !countsDeltasOnly && ends("\"partial_json")
        default: return false
        }
    }

    @inline(__always)
    private static func begins(_ pointer: UnsafePointer<UInt8>, _ count: Int, _ word: StaticString) -> Bool {
        count >= word.utf8CodeUnitCount && memcmp(pointer, word.utf8Start, word.utf8CodeUnitCount) == 0
    }

    @inline(__always)
    private static func equals(_ pointer: UnsafePointer<UInt8>, _ count: Int, _ word: StaticString) -> Bool {
        count == word.utf8CodeUnitCount && begins(pointer, count, word)
    }
}

/// Finds the boundaries of server-sent events (WHATWG HTML §9.2.6: lines end in LF, CRLF or CR; a blank line ends an event).
///
/// The input must start at an event boundary: the start of the stream, or just after the consumed bytes. A trailing CR ends its line immediately.
/// If its LF arrives later, it counts as a separate event, which the stream's reader treats as the rest of that CRLF.
public struct EventBoundaryScanner: Sendable {
    /// The offset up to which the input has been scanned.
    private var scanned = 0
    /// The last boundary found.
    private var boundary = 0

    public init() {}

    /// The length of the leading complete events, including their blank lines; 0 if there are none yet. An incomplete tail is not rescanned, so
    /// the next call must pass the same bytes plus any new ones, minus those reported to `consumed`.
    public mutating func completeEvents(_ bytes: UnsafeRawBufferPointer) -> Int {
        guard let pointer = bytes.baseAddress?.assumingMemoryBound(to: UInt8.self), bytes.count > scanned else {
            return boundary
        }
        // Scan backwards: only the last boundary matters, and it is usually the last byte.
        var end = bytes.count
        while let at = Self.lastLineEnd(pointer, scanned, end) {
            if Self.endsBlankLine(pointer, at) {
                boundary = at &+ 1
                break
            }
            end = at
        }
        scanned = bytes.count
        return boundary
    }

    /// Call this after removing bytes from the front of the input.
    public mutating func consumed(_ count: Int) {
        scanned = max(0, scanned - count)
        boundary = max(0, boundary - count)
    }

    /// The last LF or CR in a range, eight bytes at a time.
    @inline(__always)
    private static func lastLineEnd(_ pointer: UnsafePointer<UInt8>, _ from: Int, _ to: Int) -> Int? {
        var end = to
        while end &- 8 >= from {
            let word = EightBytes.load(pointer + (end &- 8))
            let found = EightBytes.exactlyEqual(word, 10) | EightBytes.exactlyEqual(word, 13)
            if found != 0 { return end &- 1 &- found.leadingZeroBitCount &>> 3 }
            end &-= 8
        }
        while end > from {
            end &-= 1
            if pointer[end] == 10 || pointer[end] == 13 { return end }
        }
        return nil
    }

    /// Whether the line terminated at `at` is blank, that is, its terminator directly follows another one or the start of the input.
    @inline(__always)
    private static func endsBlankLine(_ pointer: UnsafePointer<UInt8>, _ at: Int) -> Bool {
        if at == 0 { return true }
        let isCRLF = pointer[at] == 10 && pointer[at &- 1] == 13
        let before = isCRLF ? at &- 2 : at &- 1
        return before < 0 || pointer[before] == 10 || pointer[before] == 13
    }
}
