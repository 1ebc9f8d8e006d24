import Storage

/// One line of a batch's results. It is both the user's output and all the state needed to resume after a crash.
///
/// `{"id":"batch_req_LINE_TAG","custom_id":…,"response":…,"error":…,"mesh":{"site":"alpha","input":7,"output":30}}`
struct BatchRecord: Sendable, Equatable {
    /// Line number in the input, starting at 1.
    var line: Int
    /// The site that responded; empty if none did.
    var site = ""
    /// Token counts reported by the server.
    var input = 0
    var output = 0

    private static let prefix = Array(#"{"id":"batch_req_"#.utf8)
    private static let trailer = Array(#","mesh":{"site":""#.utf8)
    /// Maximum bytes from `trailer` to the end of the line. A site name has at most 63.
    private static let maxTrailerBytes = 256

    /// Encodes the line, including its newline.
    ///
    /// - Parameters:
    ///   - tag: makes the ID unique.
    ///   - customID: a JSON string, including its quotes.
    ///   - response: an encoded JSON value.
    ///   - error: an encoded JSON value.
    func text(tag: String, customID: some Sequence<UInt8>, response: [UInt8], error: [UInt8]) -> [UInt8] {
        var text = Self.prefix
        text.reserveCapacity(response.count + error.count + 512)
        text += "\(line)_\(tag)\",\"custom_id\":".utf8
        text += customID
        text += #","response":"#.utf8
        text += response
        text += #","error":"#.utf8
        text += error
        text += Self.trailer
        text += "\(site)\",\"input\":\(input),\"output\":\(output)}}".utf8
        // Servers may send multi-line JSON. Control bytes are not allowed inside JSON strings, so any found here are whitespace.
        for index in text.indices where text[index] < 32 { text[index] = 32 }
        text.append(10)
        return text
    }
}

extension BatchRecord {
    private static let scanBytes = 1 << 20

    /// Calls `body` with each record of a result file and its position, up to the first line that was not written completely.
    ///
    /// - Parameter start: where a line begins.
    /// - Returns: where the valid lines end.
    static func scan(_ part: FilePart, from start: Int = 0, _ body: (BatchRecord, Range<Int>) -> Void) throws(StorageError)
        -> Int
    {
        var validBytes = start
        var rest: [UInt8] = []
        for offset in stride(from: start, to: part.bytes, by: scanBytes) {
            rest += try part.read(offset..<min(offset + scanBytes, part.bytes))
            var lineStart = 0
            while let newline = rest[lineStart...].firstIndex(of: 10) {
                guard let record = rest[lineStart..<newline].withUnsafeBytes({ BatchRecord($0) }) else { return validBytes }
                let length = newline - lineStart
                body(record, validBytes..<validBytes + length)
                validBytes += length + 1
                lineStart = newline + 1
            }
            rest.removeFirst(lineStart)
        }
        return validBytes
    }

    /// Parses a line; fails if it was not written completely.
    ///
    /// - Parameter text: the line without its newline.
    init?(_ text: UnsafeRawBufferPointer) {
        guard text.count > Self.prefix.count, text.starts(with: Self.prefix), text.allSatisfy({ $0 >= 32 }) else {
            return nil
        }
        var offset = Self.prefix.count
        guard let line = Self.number(text, &offset), line > 0, offset < text.count, text[offset] == UInt8(ascii: "_") else {
            return nil
        }
        let tail = max(text.count - Self.maxTrailerBytes, 0)
        guard let mark = (tail..<text.count).last(where: { text[$0...].starts(with: Self.trailer) }) else { return nil }
        offset = mark + Self.trailer.count
        guard let quote = text[offset...].firstIndex(of: UInt8(ascii: "\"")) else { return nil }
        let site = String(decoding: text[offset..<quote], as: UTF8.self)
        offset = quote
        guard Self.skip(#"","input":"#, text, &offset), let input = Self.number(text, &offset),
            Self.skip(#","output":"#, text, &offset),
            let output = Self.number(text, &offset), Self.skip("}}", text, &offset), offset == text.count
        else { return nil }
        self.init(line: line, site: site, input: input, output: output)
    }

    private static func number(_ text: UnsafeRawBufferPointer, _ offset: inout Int) -> Int? {
        let start = offset
        var value = 0
        while offset < text.count, (48...57).contains(text[offset]), offset - start < 16 {
            value = value * 10 + Int(text[offset] - 48)
            offset += 1
        }
        return offset > start ? value : nil
    }

    private static func skip(_ word: String, _ text: UnsafeRawBufferPointer, _ offset: inout Int) -> Bool {
        guard text[offset...].starts(with: word.utf8) else { return false }
        offset += word.utf8.count
        return true
    }
}
