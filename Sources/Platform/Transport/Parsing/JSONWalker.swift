import Base
import Glibc

/// The cursor behind `JSONScanner` and `InferenceBody`. It skips JSON values one by one, validating each.
struct JSONWalker {
    let pointer: UnsafePointer<UInt8>
    var at: Int
    let end: Int
    /// Records each value in an outline. Nil if no outline is needed.
    var recorder: UnsafeMutablePointer<OutlineRecorder>?
    /// While set, strings are inspected as chat message content for images and embedded files.
    var watching = false
    var sawImage = false
    var sawAudio = false
    var sawThought = false
    var sawLink = false
    /// Whether a string that was inspected may name a file, a URL or a cached medium, or a key had escapes that could hide one.
    var mayNameMedia = false
    var embeddedBytes = 0
    var embeddedFiles = 0
    /// How many bytes longer the escapes seen so far are than their decoded UTF-8.
    var escapeBytes = 0
    /// Whether a `user` role was seen, and the end offset of the first message with that role (0 if none yet).
    var sawUser = false
    var userMessageEnd = 0

    func fail(_ reason: String) -> JSONSyntaxError { JSONSyntaxError(offset: at, reason: reason) }

    @inline(__always)
    mutating func skipSpace() {
        while at < end {
            let byte = pointer[at]
            guard byte <= 32, byte == 32 || byte == 10 || byte == 13 || byte == 9 else { return }
            at &+= 1
        }
    }

    /// The kind of the value that begins here.
    var kind: JSONKind { at < end ? JSONKind(firstByte: pointer[at]) : .null }

    /// Enters the top-level object. Returns false if it is empty.
    mutating func openTopLevelObject() throws(JSONSyntaxError) -> Bool {
        skipSpace()
        guard at < end, pointer[at] == 0x7B else { throw fail("not a JSON object") }
        recorder?.pointee.open(at: at)
        at &+= 1
        skipSpace()
        guard at < end else { throw fail("the JSON ends inside an object") }
        if pointer[at] == 0x7D {
            at &+= 1
            return false
        }
        return true
    }

    /// A key and its colon, up to the beginning of the value.
    @inline(__always)
    mutating func key() throws(JSONSyntaxError) -> Range<Int> {
        guard at < end, pointer[at] == 0x22 else { throw fail("expected a key in double quotes") }
        let before = escapeBytes
        let key = try string()
        if escapeBytes != before { mayNameMedia = true }
        recorder?.pointee.name(key, escapeBytes: escapeBytes &- before)
        skipSpace()
        guard at < end, pointer[at] == 0x3A else { throw fail("expected a colon after the key") }
        at &+= 1
        skipSpace()
        return key
    }

    /// Advances past a member. Returns true at the next key, or false after the closing brace.
    mutating func nextMember() throws(JSONSyntaxError) -> Bool {
        skipSpace()
        guard at < end else { throw fail("the JSON ends inside an object") }
        let byte = pointer[at]
        at &+= 1
        if byte == 0x7D { return false }
        guard byte == 0x2C else {
            at &-= 1
            throw fail("expected a comma or a closing brace")
        }
        skipSpace()
        return true
    }

    /// Leaves the top-level object, after its closing brace.
    mutating func finish() throws(JSONSyntaxError) {
        recorder?.pointee.close(at: at)
        skipSpace()
        guard at == end else { throw fail("more bytes after the end of the JSON object") }
    }

    /// Skips one value nested at `depth`. Open containers are tracked in a bit stack (1 for an object), so that hostile nesting cannot overflow
    /// the call stack.
    mutating func value(depth: Int) throws(JSONSyntaxError) {
        var stack: UInt128 = 0
        var level = depth
        var key = 0..<0
        while true {
            // 1) A value begins here.
            guard at < end else { throw fail("the JSON ends where a value should be") }
            let byte = pointer[at]
            switch byte {
            case 0x22:
                let before = escapeBytes
                let string = try string()
                recorder?.pointee.string(string, escapeBytes: escapeBytes &- before)
                if watching { watch(key, string, escapeBytes: escapeBytes &- before) }
            case 0x7B, 0x5B:
                guard level < JSONScanner.depthLimit else { throw fail("JSON nested more than 128 deep") }
                if watching {
                    if isWord(key, "image_url") { sawImage = true }
                    // The elements of a list have no key of their own.
                    if byte == 0x5B, ServerFields.isMediaKey(self, key) { mayNameMedia = true }
                }
                recorder?.pointee.open(at: at)
                at &+= 1
                skipSpace()
                guard at < end else { throw fail("the JSON ends inside an array or object") }
                if pointer[at] == byte &+ 2 {  // the closing bracket is two after the opening one
                    at &+= 1
                    recorder?.pointee.close(at: at)
                } else {
                    level &+= 1
                    stack = stack &<< 1 | (byte == 0x7B ? 1 : 0)
                    key = byte == 0x7B ? try self.key() : 0..<0
                    continue
                }
            default:
                let start = at
                try scalar()
                recorder?.pointee.scalar(start..<at)
                if watching, isWord(key, "uuid") { mayNameMedia = true }
            }
            // 2) The value has ended; close any containers that end with it.
            while true {
                if level == depth { return }
                skipSpace()
                guard at < end else { throw fail("the JSON ends inside an array or object") }
                let inObject = stack & 1 != 0
                let next = pointer[at]
                if next == 0x2C {
                    at &+= 1
                    skipSpace()
                    if inObject { key = try self.key() }
                    break
                }
                guard next == (inObject ? 0x7D : 0x5D) else { throw fail("expected a comma or a closing bracket") }
                at &+= 1
                recorder?.pointee.close(at: at)
                level &-= 1
                stack = stack &>> 1
                if sawUser, userMessageEnd == 0, level == depth &+ 1 { userMessageEnd = at }
            }
        }
    }
}

extension JSONWalker {
    /// Skips a number, a Boolean or null.
    @inline(__always)
    private mutating func scalar() throws(JSONSyntaxError) {
        switch pointer[at] {
        case 0x2D, 0x30...0x39: try number()
        case 0x74: try literal("true")
        case 0x66: try literal("false")
        case 0x6E: try literal("null")
        default: throw fail("no JSON value begins with this byte")
        }
    }

    /// Skips the string at the cursor, validating its escapes and UTF-8. The returned range excludes the quotes.
    @inline(__always)
    mutating func string() throws(JSONSyntaxError) -> Range<Int> {
        at &+= 1
        let start = at
        while true {
            while at &+ 16 <= end {
                let plain = SixteenBytes.countPlainText(pointer + at)
                at &+= plain
                if plain < 16 { break }
            }
            guard at < end else { throw fail("the JSON ends inside a string") }
            let byte = pointer[at]
            if byte == 0x22 {
                at &+= 1
                return Range(uncheckedBounds: (start, at &- 1))
            }
            if byte == 0x5C {
                try escape()
                skipRun()
            } else if byte >= 0x80 {
                repeat { try multibyte() } while at < end && pointer[at] >= 0x80
            } else if byte < 32 {
                throw fail("a control byte inside a string (RFC 8259 §7)")
            } else {
                at &+= 1
            }
        }
    }

    /// Text with one escape usually has many.
    @inline(never)
    private mutating func skipRun() {
        let run = StringRun(pointer, from: at, limit: end)
        at = run.end
        escapeBytes &+= run.escapes
    }

    @inline(__always)
    private mutating func escape() throws(JSONSyntaxError) {
        guard at &+ 1 < end else { throw fail("the JSON ends inside a string") }
        switch pointer[at &+ 1] {
        case 0x22, 0x5C, 0x2F, 0x62, 0x66, 0x6E, 0x72, 0x74:
            at &+= 2
            escapeBytes &+= 1
        case 0x75: try unicodeEscape()
        default: throw fail("an invalid escape (RFC 8259 §7)")
        }
    }

    private mutating func unicodeEscape() throws(JSONSyntaxError) {
        let unit = try codeUnit(at)
        if unit & 0xFC00 == 0xD800 {
            guard at &+ 7 < end, pointer[at &+ 6] == 0x5C, pointer[at &+ 7] == 0x75, try codeUnit(at &+ 6) & 0xFC00 == 0xDC00
            else { throw fail("an unpaired surrogate (RFC 8259 §8.2)") }
            at &+= 12
            escapeBytes &+= 8
        } else {
            guard unit & 0xFC00 != 0xDC00 else { throw fail("an unpaired surrogate (RFC 8259 §8.2)") }
            at &+= 6
            escapeBytes &+= unit < 0x80 ? 5 : unit < 0x800 ? 4 : 3
        }
    }

    private func codeUnit(_ offset: Int) throws(JSONSyntaxError) -> UInt32 {
        guard offset &+ 6 <= end else { throw fail("the JSON ends inside a string") }
        var unit: UInt32 = 0
        for index in 2..<6 {
            guard let digit = ByteClass.hexDigit(pointer[offset &+ index]) else {
                throw fail("an escape \\u without four hexadecimal digits (RFC 8259 §7)")
            }
            unit = unit &<< 4 | UInt32(digit)
        }
        return unit
    }

    /// One character of two to four bytes, by the table of well-formed sequences (Unicode, table 3-7).
    @inline(__always)
    private mutating func multibyte() throws(JSONSyntaxError) {
        let first = pointer[at]
        let length = first >= 0xF0 ? 4 : first >= 0xE0 ? 3 : 2
        guard first >= 0xC2, first <= 0xF4, at &+ length <= end else { throw fail("a string is not UTF-8") }
        var low: UInt8 = 0x80, high: UInt8 = 0xBF
        switch first {
        case 0xE0: low = 0xA0
        case 0xED: high = 0x9F
        case 0xF0: low = 0x90
        case 0xF4: high = 0x8F
        default: break
        }
        let second = pointer[at &+ 1]
        guard second >= low, second <= high,
            length < 3 || pointer[at &+ 2] & 0xC0 == 0x80, length < 4 || pointer[at &+ 3] & 0xC0 == 0x80
        else { throw fail("a string is not UTF-8") }
        at &+= length
    }

    @inline(__always)
    mutating func literal(_ word: StaticString) throws(JSONSyntaxError) {
        let count = word.utf8CodeUnitCount
        guard at &+ count <= end, memcmp(pointer + at, word.utf8Start, count) == 0 else {
            throw fail("neither true, false nor null")
        }
        at &+= count
    }

    mutating func number() throws(JSONSyntaxError) {
        if pointer[at] == 0x2D { at &+= 1 }
        if at < end, pointer[at] == 0x30 { at &+= 1 } else { try digits() }
        if at < end, pointer[at] == 0x2E {
            at &+= 1
            try digits()
        }
        if at < end, pointer[at] | 0x20 == 0x65 {
            at &+= 1
            if at < end, pointer[at] == 0x2B || pointer[at] == 0x2D { at &+= 1 }
            try digits()
        }
    }

    @inline(__always)
    private mutating func digits() throws(JSONSyntaxError) {
        let start = at
        while at < end, ByteClass.isDigit(pointer[at]) { at &+= 1 }
        guard at > start else { throw fail("a number without digits (RFC 8259 §6)") }
    }

    /// Whether the bytes in a range are this word.
    @inline(__always)
    func isWord(_ range: Range<Int>, _ word: StaticString) -> Bool {
        range.count == word.utf8CodeUnitCount && memcmp(pointer + range.lowerBound, word.utf8Start, range.count) == 0
    }

    /// Decodes a valid escape to its code unit and advances `at` past it.
    static func escaped(_ bytes: UnsafeRawBufferPointer, _ at: inout Int) -> UInt32 {
        guard at + 1 < bytes.count else {
            at = bytes.count
            return 0xFFFD
        }
        let letter = bytes[at + 1]
        at += 2
        switch letter {
        case 0x62: return 8
        case 0x66: return 12
        case 0x6E: return 10
        case 0x72: return 13
        case 0x74: return 9
        case 0x75:
            var unit: UInt32 = 0
            for index in at..<min(at + 4, bytes.count) { unit = unit << 4 | UInt32(ByteClass.hexDigit(bytes[index]) ?? 0) }
            at = min(at + 4, bytes.count)
            return unit
        default: return UInt32(letter)
        }
    }
}
