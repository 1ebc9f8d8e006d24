/// A request or response head, as offsets into the parsed bytes. Each connection reuses one, and the field array keeps its capacity, so parsing
/// does not allocate.
public struct HTTPHead: ~Copyable {
    public enum Kind: Sendable { case request, response }

    /// The parser's progress; the next call resumes from here.
    enum Phase { case start, fields, complete }

    let kind: Kind
    var phase = Phase.start
    /// Where the first line not yet parsed begins.
    var lineStart = 0
    /// How far that line has been searched for its end.
    var searched = 0
    /// One bit for each `HTTPFieldName` seen.
    var present: UInt64 = 0
    var connectionClose = false
    var connectionKeepAlive = false
    var connectionNamesOthers = false

    /// Length of the complete head in bytes, including a tolerated leading CRLF and the final CRLF.
    public internal(set) var length = 0
    public internal(set) var method = HTTPMethod.other
    public internal(set) var methodRange = 0..<0
    /// The request target as sent: origin form, absolute form (`http://host/…`), or `*` with OPTIONS.
    public internal(set) var target = 0..<0
    /// 0 or 1, of HTTP/1.x.
    public internal(set) var minorVersion = 1
    /// The status of a response, 100 to 599; 0 in a request.
    public internal(set) var status = 0
    public internal(set) var fields: [HTTPField] = []
    /// Bytes of body that the head announces; nil: no Content-Length field.
    public internal(set) var contentLength: Int?
    public internal(set) var isChunked = false
    /// Whether the sender asked for `100 Continue` (RFC 9110 §10.1.1).
    public internal(set) var expectsContinue = false
    /// Whether a field looks like one of the `Mesh-…` request headers, but is none or repeats one that counts only once.
    public internal(set) var hasStrayMeshField = false

    public init(_ kind: Kind) {
        self.kind = kind
        fields.reserveCapacity(16)
    }

    /// Whether the version and the Connection header allow another message (RFC 9112 §9.3). The caller must handle responses that are delimited
    /// by closing the connection.
    public var keepAlive: Bool { !connectionClose && (minorVersion == 1 || connectionKeepAlive) }

    /// Resets everything but the capacity. Call it between messages and after an error.
    public mutating func reset() {
        phase = .start
        lineStart = 0
        searched = 0
        present = 0
        connectionClose = false
        connectionKeepAlive = false
        connectionNamesOthers = false
        length = 0
        method = .other
        methodRange = 0..<0
        target = 0..<0
        minorVersion = 1
        status = 0
        fields.removeAll(keepingCapacity: true)
        contentLength = nil
        isChunked = false
        expectsContinue = false
        hasStrayMeshField = false
    }

    /// The value of the first field with a known name.
    public func first(_ name: HTTPFieldName) -> Range<Int>? {
        guard present & (1 &<< UInt64(name.rawValue)) != 0 else { return nil }
        for field in fields where field.name == name { return field.valueRange }
        return nil
    }

    /// The value of the first field with that name, for names that have no `HTTPFieldName`; `bytes` are those parsed.
    public func first(named lowercased: StaticString, in bytes: UnsafeRawBufferPointer) -> Range<Int>? {
        guard let pointer = bytes.baseAddress?.assumingMemoryBound(to: UInt8.self) else { return nil }
        for field in fields {
            let range = field.nameRange
            if range.upperBound <= bytes.count, equalsIgnoringCase(pointer + range.lowerBound, range.count, lowercased) {
                return field.valueRange
            }
        }
        return nil
    }

    /// Whether a field must not be passed on: hop-by-hop by its name, or named by a Connection field (RFC 9110 §7.6.1).
    public func isHopByHop(_ field: HTTPField, in bytes: UnsafeRawBufferPointer) -> Bool {
        if field.name.isHopByHop { return true }
        guard connectionNamesOthers, let pointer = bytes.baseAddress?.assumingMemoryBound(to: UInt8.self) else {
            return false
        }
        let name = UnsafeBufferPointer(start: pointer + field.nameRange.lowerBound, count: field.nameRange.count)
        for other in fields where other.name == .connection {
            var found = false
            Self.eachListElement(pointer, other.valueRange) { element, count in
                found = found || count == name.count && (0..<count).allSatisfy { element[$0] | 0x20 == name[$0] | 0x20 }
            }
            if found { return true }
        }
        return false
    }
}

extension HTTPHead {
    /// Processes a header that affects framing, addressing or keep-alive.
    mutating func note(
        _ name: HTTPFieldName, _ pointer: UnsafePointer<UInt8>, _ from: Int, _ to: Int
    ) throws(HTTPSyntaxError) {
        let bit: UInt64 = 1 &<< UInt64(name.rawValue)
        let repeated = present & bit != 0
        present |= bit
        switch name {
        case .contentLength:
            guard !repeated else { throw bad("two Content-Length fields (RFC 9112 §6.3)") }
            contentLength = try length(pointer, from, to)
        case .transferEncoding:
            guard !repeated, equalsIgnoringCase(pointer + from, to &- from, "chunked") else {
                throw bad("a Transfer-Encoding other than exactly one `chunked` (RFC 9112 §6.1)")
            }
            isChunked = true
        case .host:
            guard kind == .request else { return }
            guard !repeated else { throw bad("two Host fields (RFC 9112 §3.2)") }
            guard Self.isHost(pointer + from, to &- from) else {
                throw bad("the Host field names no valid host (RFC 9112 §3.2)")
            }
        case .authorization:
            // Two parsers could pick different ones and see different users.
            if repeated, kind == .request { throw bad("two Authorization fields (RFC 9110 §5.3)") }
        case .connection: noteConnection(pointer, from, to)
        case .expect:
            guard kind == .request, minorVersion == 1 else { return }
            guard equalsIgnoringCase(pointer + from, to &- from, "100-continue") else {
                throw bad("an expectation other than 100-continue (RFC 9110 §10.1.1)", status: 417)
            }
            expectsContinue = true
        case .meshSite, .meshDeadline: if repeated { hasStrayMeshField = true }
        case .xMeshEntry, .xMeshSite, .xMeshVariant, .xMeshRoute: hasStrayMeshField = true
        default: break
        }
    }

    /// Runs the checks that need the complete head.
    func checkWhole() throws(HTTPSyntaxError) {
        if isChunked {
            guard contentLength == nil else {
                throw bad("both Content-Length and Transfer-Encoding (RFC 9112 §6.3)")
            }
            guard minorVersion == 1 else { throw bad("Transfer-Encoding in HTTP/1.0 (RFC 9112 §6.1)") }
        }
        if kind == .request, minorVersion == 1, first(.host) == nil {
            throw bad("no Host field (RFC 9112 §3.2)")
        }
    }

    private func length(_ pointer: UnsafePointer<UInt8>, _ from: Int, _ to: Int) throws(HTTPSyntaxError) -> Int {
        // Fifteen digits are a petabyte, and can never overflow.
        guard to > from, to &- from <= 15 else { throw bad("the Content-Length is empty or too long (RFC 9112 §6.3)") }
        var value = 0
        for at in from..<to {
            guard ByteClass.isDigit(pointer[at]) else { throw bad("the Content-Length is not a number (RFC 9112 §6.3)") }
            value = value &* 10 &+ Int(pointer[at] &- 48)
        }
        return value
    }

    private mutating func noteConnection(_ pointer: UnsafePointer<UInt8>, _ from: Int, _ to: Int) {
        var close = false, keep = false, others = false
        Self.eachListElement(pointer, from..<to) { element, count in
            if equalsIgnoringCase(element, count, "close") {
                close = true
            } else if equalsIgnoringCase(element, count, "keep-alive") {
                keep = true
            } else {
                others = true
            }
        }
        connectionClose = connectionClose || close
        connectionKeepAlive = connectionKeepAlive || keep
        connectionNamesOthers = connectionNamesOthers || others
    }

    /// Iterates over a comma-separated list, trimming whitespace and skipping empty elements.
    static func eachListElement(
        _ pointer: UnsafePointer<UInt8>, _ range: Range<Int>, _ body: (UnsafePointer<UInt8>, Int) -> Void
    ) {
        var at = range.lowerBound
        while at < range.upperBound {
            var end = at
            while end < range.upperBound, pointer[end] != 0x2C { end &+= 1 }
            let next = end &+ 1
            while at < end, pointer[at] == 32 || pointer[at] == 9 { at &+= 1 }
            while end > at, pointer[end &- 1] == 32 || pointer[end &- 1] == 9 { end &-= 1 }
            if end > at { body(pointer + at, end &- at) }
            at = next
        }
    }

    /// `uri-host [ ":" port ]` (RFC 9110 §7.2): a registered name or IPv4 address, or an IPv6 address in brackets; no
    /// user information, no list.
    static func isHost(_ pointer: UnsafePointer<UInt8>, _ count: Int) -> Bool {
        guard count > 0, count <= 255 + 6 else { return false }
        var at = 0
        if pointer[0] == 0x5B {
            at = 1
            while at < count, ByteClass.hexDigit(pointer[at]) != nil || pointer[at] == 0x3A || pointer[at] == 0x2E {
                at &+= 1
            }
            guard at > 2, at < count, pointer[at] == 0x5D else { return false }
            at &+= 1
        } else {
            while at < count, isNameByte(pointer[at]) { at &+= 1 }
            guard at > 0 else { return false }
        }
        if at == count { return true }
        guard pointer[at] == 0x3A, count &- at <= 6 else { return false }
        var port = 0
        for index in (at &+ 1)..<max(count, at &+ 1) {
            guard ByteClass.isDigit(pointer[index]) else { return false }
            port = port &* 10 &+ Int(pointer[index] &- 48)
        }
        return port <= 65_535
    }

    private static func isNameByte(_ byte: UInt8) -> Bool {
        switch byte {
        case 48...57, 65...90, 97...122: true
        case 0x2D, 0x2E, 0x5F, 0x7E, 0x25: true  // - . _ ~ %
        case 0x21, 0x24, 0x26, 0x27, 0x28, 0x29, 0x2A, 0x2B, 0x3B, 0x3D: true  // sub-delims without the comma
        default: false
        }
    }
}
