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

    private static let opening = Array(#"{"id":"batch_req_"#.utf8)
    private static let closing = Array(#","mesh":{"site":""#.utf8)
    /// Maximum bytes from `closing` to the end of the line. A site name has at most 63.
    private static let closingBytes = 256

    /// Encodes the line, including its newline.
    ///
    /// - Parameters:
    ///   - tag: makes the ID unique.
    ///   - customID: a JSON string, including its quotes.
    ///   - response: an encoded JSON value.
    ///   - error: an encoded JSON value.
    func text(tag: String, customID: some Sequence<UInt8>, response: [UInt8], error: [UInt8]) -> [UInt8] {
        var text = Self.opening
        text.reserveCapacity(response.count + error.count + 512)
        text += "\(line)_\(tag)\",\"custom_id\":".utf8
        text += customID
        text += #","response":"#.utf8
        text += response
        text += #","error":"#.utf8
        text += error
        text += Self.closing
        text += "\(site)\",\"input\":\(input),\"output\":\(output)}}".utf8
        // Servers may send multi-line JSON. Control bytes are not allowed inside JSON strings, so any found here are whitespace.
        for index in text.indices where text[index] < 32 { text[index] = 32 }
        text.append(10)
        return text
    }
}

extension BatchRecord {
    /// Parses a line; fails if it was not written completely.
    ///
    /// - Parameter text: the line without its newline.
    init?(_ text: UnsafeRawBufferPointer) {
        guard text.count > Self.opening.count, text.starts(with: Self.opening), text.allSatisfy({ $0 >= 32 }) else {
            return nil
        }
        var at = Self.opening.count
        guard let line = Self.number(text, &at), line > 0, at < text.count, text[at] == UInt8(ascii: "_") else { return nil }
        let tail = max(text.count - Self.closingBytes, 0)
        guard let mark = (tail..<text.count).last(where: { text[$0...].starts(with: Self.closing) }) else { return nil }
        at = mark + Self.closing.count
        guard let quote = text[at...].firstIndex(of: UInt8(ascii: "\"")) else { return nil }
        let site = String(decoding: text[at..<quote], as: UTF8.self)
        at = quote
        guard Self.skip(#"","input":"#, text, &at), let input = Self.number(text, &at), Self.skip(#","output":"#, text, &at),
            let output = Self.number(text, &at), Self.skip("}}", text, &at), at == text.count
        else { return nil }
        self.init(line: line, site: site, input: input, output: output)
    }

    private static func number(_ text: UnsafeRawBufferPointer, _ at: inout Int) -> Int? {
        let start = at
        var value = 0
        while at < text.count, (48...57).contains(text[at]), at - start < 16 {
            value = value * 10 + Int(text[at] - 48)
            at += 1
        }
        return at > start ? value : nil
    }

    private static func skip(_ word: String, _ text: UnsafeRawBufferPointer, _ at: inout Int) -> Bool {
        guard text[at...].starts(with: word.utf8) else { return false }
        at += word.utf8.count
        return true
    }
}
