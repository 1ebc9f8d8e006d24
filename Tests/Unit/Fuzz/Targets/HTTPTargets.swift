import Transport

/// Reads the input as the head of a request and of a response, and compares with a reader that follows RFC 9112 line by line.
enum HeadTarget {
    /// Small, so that the fuzzer reaches them.
    fileprivate static let limits = {
        var limits = HTTPLimits()
        limits.headBytes = 512
        limits.fields = 12
        return limits
    }()

    static func run(_ input: [UInt8]) throws {
        for kind in [HTTPHead.Kind.request, .response] {
            // One head for all, as on a connection: `reset` must leave nothing behind.
            var head = HTTPHead(kind)
            let outcome = try readInAnyPieces(input) { pieces in
                head.reset()
                return Outcome { try parse(pieces, of: input, into: &head) }
            }
            try check(outcome.value, equals: Head(input[...], kind), "the reference reader finds the same head")
        }
    }

    private static func parse(_ pieces: [Bytes], of input: [UInt8], into head: inout HTTPHead) throws -> Head? {
        for piece in pieces where try input[..<piece.endIndex].withExactCopy({ try head.parse($0, limits: limits) }) {
            return Head(head, in: input)
        }
        return nil
    }
}

private struct Head: Equatable {
    struct Field: Equatable {
        let name: Bytes
        let value: Bytes
        var isHopByHop = false
    }

    var length = 0
    var method = Bytes()
    var target = Bytes()
    var minorVersion = 0
    var status = 0
    var fields: [Field] = []
    var contentLength: Int?
    var isChunked = false
    var keepAlive = false
    var expectsContinue = false

    init(_ head: borrowing HTTPHead, in input: [UInt8]) {
        length = head.length
        method = input[head.methodRange]
        target = input[head.target]
        minorVersion = head.minorVersion
        status = head.status
        for field in head.fields {
            let isHopByHop = input.withUnsafeBytes { head.isHopByHop(field, in: $0) }
            fields.append(Field(name: input[field.nameRange], value: input[field.valueRange], isHopByHop: isHopByHop))
        }
        contentLength = head.contentLength
        isChunked = head.isChunked
        keepAlive = head.keepAlive
        expectsContinue = head.expectsContinue
    }
}

// The reference reader.
extension Head {
    private static let hopByHopNames = [
        "connection", "keep-alive", "proxy-connection", "te", "trailer", "upgrade", "transfer-encoding",
    ]

    /// Fails if the head is invalid or incomplete.
    init?(_ input: Bytes, _ kind: HTTPHead.Kind) {
        var input = input.prefix(HeadTarget.limits.headBytes)
        if kind == .request { input = input.after("\r\n") ?? input }
        guard let (text, body) = input.cut(at: "\r\n\r\n") else { return nil }
        length = body.startIndex
        let lines = text.components(separatedBy: "\r\n")
        guard kind == .request ? read(requestLine: lines[0]) : read(statusLine: lines[0]) else { return nil }
        for line in lines.dropFirst() {
            guard let (name, value) = line.cut(at: ":"), name.isToken, value.isFieldValue else { return nil }
            fields.append(Field(name: name, value: value.trimmed))
        }
        guard fields.count <= HeadTarget.limits.fields, readFraming(), kind == .response || readRequestFields() else {
            return nil
        }
        readConnection()
    }

    private func values(of name: String) -> [Bytes] { fields.filter { $0.name.lowercased.equals(name) }.map(\.value) }

    private mutating func read(version: Bytes) -> Bool {
        minorVersion = version.equals("HTTP/1.1") ? 1 : 0
        return minorVersion == 1 || version.equals("HTTP/1.0")
    }

    private mutating func read(requestLine line: Bytes) -> Bool {
        let words = line.components(separatedBy: " ")
        guard words.count == 3, read(version: words[2]) else { return false }
        method = words[0]
        target = words[1]
        guard method.isToken, target.allSatisfy({ (33...126).contains($0) }), !target.includes("#") else { return false }
        if let rest = target.lowercased.after("http://") ?? target.lowercased.after("https://") {
            return Self.isHost(rest.prefix { !$0.isOne(of: "/?") })
        }
        return target.after("/") != nil || target.equals("*") && method.equals("OPTIONS")
    }

    private mutating func read(statusLine line: Bytes) -> Bool {
        let words = line.components(separatedBy: " ")
        guard words.count >= 2, read(version: words[0]), line.isFieldValue else { return false }
        status = words[1].number(maxDigits: 3) ?? 0
        return (100...599).contains(status)
    }

    private mutating func readFraming() -> Bool {
        let lengths = values(of: "content-length")
        let codings = values(of: "transfer-encoding")
        guard lengths.count + codings.count <= 1 else { return false }
        contentLength = lengths.first?.number(maxDigits: 15)
        isChunked = codings.first?.lowercased.equals("chunked") == true && minorVersion == 1
        return lengths.isEmpty == (contentLength == nil) && codings.isEmpty != isChunked
    }

    private mutating func readRequestFields() -> Bool {
        let hosts = values(of: "host")
        let expectations = minorVersion == 1 ? values(of: "expect") : []
        expectsContinue = !expectations.isEmpty
        return (minorVersion...1).contains(hosts.count) && hosts.allSatisfy(Self.isHost)
            && values(of: "authorization").count <= 1 && expectations.allSatisfy { $0.lowercased.equals("100-continue") }
    }

    private mutating func readConnection() {
        let options = values(of: "connection").flatMap { $0.components(separatedBy: ",") }.map(\.trimmed.lowercased.string)
        keepAlive = !options.contains("close") && (minorVersion == 1 || options.contains("keep-alive"))
        for index in fields.indices {
            fields[index].isHopByHop = (Self.hopByHopNames + options).contains(where: fields[index].name.lowercased.equals)
        }
    }

    private static func isHost(_ text: Bytes) -> Bool {
        let rest: Bytes
        if let (address, after) = text.after("[")?.cut(at: "]") {
            guard address.count >= 2, address.allSatisfy({ $0.isOne(of: "0123456789abcdefABCDEF:.") }) else { return false }
            rest = after
        } else {
            rest = text.drop { $0.isAlphanumeric || $0.isOne(of: "-._~%!$&'()*+;=") }
        }
        guard rest.count < text.count, text.count <= 261 else { return false }
        guard let port = rest.after(":") else { return rest.isEmpty }
        return port.isEmpty || port.number(maxDigits: 5).map { $0 <= 65_535 } == true
    }
}

/// Reads the input as a chunked body and compares with a reference reader. Also sends it as the payload of one.
enum ChunksTarget {
    private struct Body: Equatable {
        var payload: [UInt8] = []
        var encodedBytes = 0
    }

    static func run(_ input: [UInt8]) throws {
        let outcome = try readInAnyPieces(input) { pieces in Outcome { try decode(pieces) } }
        try check(outcome.value, equals: reference(input[...]), "the reference reader finds the same body")

        var encoded: [UInt8] = []
        for piece in input.pieces(ofBytes: 1...300) + [[]] {
            encoded += "\(String(piece.count, radix: 16))\r\n".utf8
            encoded += piece
            encoded += "\r\n".utf8
        }
        try check(try decode([encoded[...]])?.payload, equals: input, "decoding is the reverse of encoding")
    }

    /// Returns nil if the body is incomplete.
    private static func decode(_ pieces: [Bytes]) throws -> Body? {
        var decoder = ChunkDecoder()
        var body = Body()
        for var piece in pieces {
            while !piece.isEmpty {
                let step = try piece.withExactCopy { try decoder.step($0) }
                body.payload += piece.dropFirst(step.data.lowerBound).prefix(step.data.count)
                body.encodedBytes += step.consumed
                if step.finished { return body }
                piece = piece.dropFirst(step.consumed)
            }
        }
        return nil
    }

    /// RFC 9112 §7.1. Returns nil if the body is invalid or incomplete.
    private static func reference(_ input: Bytes) -> Body? {
        var body = Body()
        var rest = input
        var extensionBytes = 0
        while true {
            guard let (line, data) = rest.cut(at: "\r\n"), line.isFieldValue else { return nil }
            let parts = line.cut(at: ";")
            if let extensions = parts?.after {
                extensionBytes += extensions.count + 1
                guard extensions.trimmed.prefix(1).isToken, extensionBytes <= ChunkDecoder.maxExtensionBytes else {
                    return nil
                }
            }
            guard let size = (parts?.before ?? line).number(radix: 16, maxDigits: 15) else { return nil }
            rest = data
            if size == 0 { break }
            guard let next = data.dropFirst(size).after("\r\n") else { return nil }
            body.payload += data.prefix(size)
            rest = next
        }
        let trailerStart = rest.startIndex
        while let (line, next) = rest.cut(at: "\r\n"), rest.startIndex - trailerStart <= ChunkDecoder.maxTrailerBytes {
            body.encodedBytes = next.startIndex
            if line.isEmpty { return body }
            guard let (name, value) = line.cut(at: ":"), name.isToken, value.isFieldValue else { return nil }
            rest = next
        }
        return nil
    }
}
