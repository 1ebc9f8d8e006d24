import Glibc

extension HTTPHead {
    /// Parses a head from the start of `bytes`.
    ///
    /// Call it again with the same bytes plus new ones; they may have moved in memory. It resumes where it stopped and never reparses a line. It
    /// follows RFC 9112 strictly and rejects anything that two parsers could interpret differently. After an error, call `reset` before reusing
    /// the head.
    /// - Returns: false while the head is incomplete.
    public mutating func parse(
        _ bytes: UnsafeRawBufferPointer, limits: HTTPLimits
    ) throws(HTTPSyntaxError) -> Bool {
        guard bytes.count > 0, let pointer = bytes.baseAddress?.assumingMemoryBound(to: UInt8.self) else { return false }
        if phase == .complete { return true }
        if phase == .start, lineStart == 0, try !checkFirstByte(pointer, bytes.count) { return false }
        while let lineEnd = try nextLine(pointer, bytes.count, limits) {
            let start = lineStart
            lineStart = lineEnd &+ 2
            searched = lineStart
            if phase == .start {
                switch kind {
                case .request: try parseRequestLine(pointer, start, lineEnd)
                case .response: try parseStatusLine(pointer, start, lineEnd)
                }
                phase = .fields
            } else if start == lineEnd {
                try checkWhole()
                length = lineStart
                phase = .complete
                return true
            } else {
                try parseField(pointer, start, lineEnd, limits)
            }
        }
        return false
    }

    /// Skips one CRLF before a request line (RFC 9112 §2.2), then immediately rejects a byte that cannot start a message, without waiting for a
    /// line end that may never come (such as a TLS ClientHello on a plaintext port).
    private mutating func checkFirstByte(_ pointer: UnsafePointer<UInt8>, _ count: Int) throws(HTTPSyntaxError) -> Bool {
        var at = 0
        if kind == .request, pointer[0] == 13 {
            guard count > 1 else { return false }
            guard pointer[1] == 10 else { throw bad("a bare CR before the request line (RFC 9112 §2.2)") }
            guard count > 2 else { return false }
            at = 2
        }
        guard ByteClass.isToken(pointer[at]) else {
            throw bad(
                kind == .request ? "not the beginning of a request line (RFC 9112 §3)" : "not a status line (RFC 9112 §4)")
        }
        lineStart = at
        searched = at
        return true
    }

    /// The offset of the CR that ends the next line; nil if the line is incomplete.
    @inline(__always)
    private mutating func nextLine(
        _ pointer: UnsafePointer<UInt8>, _ count: Int, _ limits: HTTPLimits
    ) throws(HTTPSyntaxError) -> Int? {
        let within = min(count, limits.headBytes)
        guard within > searched, let found = memchr(pointer + searched, 10, within &- searched) else {
            if count >= limits.headBytes { throw tooLarge() }
            searched = within
            return nil
        }
        let lineFeed = UnsafeRawPointer(found) - UnsafeRawPointer(pointer)
        guard lineFeed > lineStart, pointer[lineFeed &- 1] == 13 else {
            throw bad("a line ends in LF without CR (RFC 9112 §2.2)")
        }
        return lineFeed &- 1
    }

    private func tooLarge() -> HTTPSyntaxError {
        if kind == .response { return bad("the response head is too large") }
        return phase == .start
            ? HTTPSyntaxError(status: 414, reason: "the request line is too long")
            : HTTPSyntaxError(status: 431, reason: "the request head is too large")
    }

    /// Creates a syntax error, blaming the client for a request and the server (502) for a response.
    func bad(_ reason: String, status: Int = 400) -> HTTPSyntaxError {
        HTTPSyntaxError(status: kind == .request ? status : 502, reason: reason)
    }

    private mutating func parseField(
        _ pointer: UnsafePointer<UInt8>, _ start: Int, _ end: Int, _ limits: HTTPLimits
    ) throws(HTTPSyntaxError) {
        // 1) The name: token bytes up to the colon.
        var at = start
        while at &+ 8 <= end {
            let stops = EightBytes.notLetterOrHyphen(EightBytes.load(pointer + at))
            if stops == 0 { at &+= 8; continue }
            at &+= stops.trailingZeroBitCount &>> 3
            break
        }
        while ByteClass.isToken(pointer[at]) { at &+= 1 }  // ends at the CR at the latest
        guard pointer[at] == 0x3A, at > start else { throw badName(pointer, start, at) }
        let name = start..<at

        // 2) The value: anything but controls, without white space around it.
        var from = at &+ 1
        while pointer[from] == 32 || pointer[from] == 9 { from &+= 1 }
        var to = end
        while to > from, pointer[to &- 1] == 32 || pointer[to &- 1] == 9 { to &-= 1 }
        if to &- from >= 8 {
            // Whole words, the last of which may overlap the one before it.
            at = from
            while true {
                let word = EightBytes.load(pointer + at)
                if EightBytes.controls(word) | EightBytes.equal(word, 127) != 0 { try checkValue(pointer, at, at &+ 8) }
                if at == to &- 8 { break }
                at = min(at &+ 8, to &- 8)
            }
        } else {
            try checkValue(pointer, from, to)
        }

        // 3) Store the field, and process it if it affects framing.
        guard fields.count < limits.fields else {
            throw bad("more than \(limits.fields) header fields", status: 431)
        }
        let known = HTTPFieldName.recognise(pointer + start, name.count)
        fields.append(HTTPField(name: known, nameRange: name, valueRange: from..<to))
        if known != .other {
            try note(known, pointer, from, to)
        } else if HTTPFieldName.hasMeshPrefix(UnsafeRawBufferPointer(start: pointer + start, count: name.count)) {
            hasStrayMeshField = true
        }
    }

    @inline(__always)
    private func checkValue(_ pointer: UnsafePointer<UInt8>, _ from: Int, _ to: Int) throws(HTTPSyntaxError) {
        var at = from
        while at < to {
            if ByteClass.isForbiddenInValue(pointer[at]) {
                throw bad("a header value holds a control byte (RFC 9110 §5.5)")
            }
            at &+= 1
        }
    }

    private func badName(_ pointer: UnsafePointer<UInt8>, _ start: Int, _ at: Int) -> HTTPSyntaxError {
        switch pointer[at] {
        case 32, 9:
            at == start
                ? bad("a header line is folded (RFC 9112 §5.2)")
                : bad("white space before the colon of a header (RFC 9112 §5.1)")
        case 0x3A: bad("a header without a name (RFC 9112 §5)")
        case 13: bad("a header line without a colon (RFC 9112 §5)")
        default: bad("a byte not allowed in a header name (RFC 9110 §5.1)")
        }
    }

    /// `method SP request-target SP HTTP-version` (RFC 9112 §3), single spaces and nothing besides.
    mutating func parseRequestLine(_ pointer: UnsafePointer<UInt8>, _ start: Int, _ end: Int) throws(HTTPSyntaxError) {
        var at = start
        while ByteClass.isToken(pointer[at]) { at &+= 1 }
        guard at > start, pointer[at] == 32 else { throw bad("the method is not a token (RFC 9112 §3.1)") }
        methodRange = start..<at
        method = Self.method(pointer + start, at &- start)

        let from = at &+ 1
        at = from
        while pointer[at] &- 0x21 < 0x7F - 0x21 { at &+= 1 }
        guard at > from, pointer[at] == 32 else {
            throw bad("the request target is empty or holds a byte that a URI must escape (RFC 9112 §3.2)")
        }
        target = from..<at
        try parseVersion(pointer, at &+ 1, end)
        try checkTarget(pointer + from, at &- from)
    }

    /// `HTTP-version SP status-code [SP reason]` (RFC 9112 §4). Some servers leave out the space after the code.
    mutating func parseStatusLine(_ pointer: UnsafePointer<UInt8>, _ start: Int, _ end: Int) throws(HTTPSyntaxError) {
        guard end &- start >= 12, pointer[start &+ 8] == 32 else { throw bad("not a status line (RFC 9112 §4)") }
        try parseVersion(pointer, start, start &+ 8)
        var code = 0
        for at in (start &+ 9)..<(start &+ 12) {
            guard ByteClass.isDigit(pointer[at]) else { throw bad("the status is not three digits (RFC 9112 §4)") }
            code = code &* 10 &+ Int(pointer[at] &- 48)
        }
        guard 100...599 ~= code, end == start &+ 12 || pointer[start &+ 12] == 32 else {
            throw bad("the status is not three digits from 100 to 599 (RFC 9110 §15)")
        }
        for at in (start &+ 12)..<end where ByteClass.isForbiddenInValue(pointer[at]) {
            throw bad("a control byte in the reason phrase (RFC 9112 §4)")
        }
        status = code
    }

    private mutating func parseVersion(
        _ pointer: UnsafePointer<UInt8>, _ start: Int, _ end: Int
    ) throws(HTTPSyntaxError) {
        let expected: StaticString = "HTTP/"
        guard end &- start == 8 else { throw bad("not an HTTP version (RFC 9112 §2.3)") }
        for at in 0..<5 where pointer[start &+ at] != expected.utf8Start[at] {
            throw bad("not an HTTP version (RFC 9112 §2.3)")
        }
        let major = pointer[start &+ 5], minor = pointer[start &+ 7]
        guard ByteClass.isDigit(major), pointer[start &+ 6] == 0x2E, ByteClass.isDigit(minor) else {
            throw bad("not an HTTP version (RFC 9112 §2.3)")
        }
        guard major == 0x31, minor <= 0x31 else {
            throw bad("only HTTP/1.0 and HTTP/1.1 are supported", status: 505)
        }
        minorVersion = Int(minor &- 48)
    }

    private static func method(_ pointer: UnsafePointer<UInt8>, _ count: Int) -> HTTPMethod {
        @inline(__always)
        func named(_ word: StaticString) -> Bool {
            for at in 0..<count where pointer[at] != word.utf8Start[at] { return false }
            return true
        }
        switch count {
        case 3: return named("GET") ? .get : named("PUT") ? .put : .other
        case 4: return named("POST") ? .post : named("HEAD") ? .head : .other
        case 5: return named("PATCH") ? .patch : .other
        case 6: return named("DELETE") ? .delete : .other
        case 7: return named("OPTIONS") ? .options : .other
        default: return .other
        }
    }

    /// Origin form, absolute form, or `*` with OPTIONS; never a fragment, never an authority (RFC 9112 §3.2).
    private func checkTarget(_ pointer: UnsafePointer<UInt8>, _ count: Int) throws(HTTPSyntaxError) {
        for at in 0..<count where pointer[at] == 0x23 {
            throw bad("a fragment in the request target (RFC 9112 §3.2)")
        }
        if pointer[0] == 0x2F { return }
        if count == 1, pointer[0] == 0x2A, method == .options { return }
        var authority = 0
        if count > 7, equalsIgnoringCase(pointer, 7, "http://") { authority = 7 }
        if count > 8, equalsIgnoringCase(pointer, 8, "https://") { authority = 8 }
        guard authority > 0 else {
            throw bad("the request target is neither a path nor an absolute URI (RFC 9112 §3.2)")
        }
        var end = authority
        while end < count, pointer[end] != 0x2F, pointer[end] != 0x3F { end &+= 1 }
        guard Self.isHost(pointer + authority, end &- authority) else {
            throw bad("the request target names no valid host (RFC 9110 §4.2)")
        }
    }
}
