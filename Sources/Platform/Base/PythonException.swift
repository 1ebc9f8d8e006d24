/// The exception at the end of a traceback.
package struct PythonException {
    /// The exception's name without its module; nil if the text is not an exception.
    package private(set) var name: String?
    /// All lines of the message; the whole text if it is not an exception.
    package private(set) var message: [UInt8]

    /// Maximum bytes of text that are parsed; the rest is ignored.
    package static let maxBytes = 1 << 20
    private static let heading = Array("Traceback (most recent call last):".utf8)
    /// Maximum number of tracebacks examined, last first. A message may itself contain text that looks like one.
    private static let maxTracebacks = 64
    /// The line that the agent draws under a traceback.
    private static let rule = [UInt8](repeating: UInt8(ascii: "-"), count: 68)

    package init(text: String) {
        let text = Array(text.utf8.prefix(Self.maxBytes))
        let lines = text.split(separator: UInt8(ascii: "\n"), omittingEmptySubsequences: false)
        let starts = lines.indices.filter {
            lines[$0].hasSuffix(Self.heading) && Self.margin(lines[$0]).count + Self.heading.count == lines[$0].count
        }
        for start in starts.suffix(Self.maxTracebacks).reversed() {
            if let found = Self.read(lines[start...]) {
                (name, message) = found
                return
            }
        }
        let plain = Self.trimmed(text)
        if let header = Self.header(plain.prefix { $0 != UInt8(ascii: "\n") }) {
            name = header.name
            message = Self.trimmed(header.message + plain.drop { $0 != UInt8(ascii: "\n") })
        } else {
            name = nil
            message = plain
        }
    }

    /// The indentation of a line, and the bars of an exception group.
    private static func margin(_ line: ArraySlice<UInt8>) -> ArraySlice<UInt8> {
        line.prefix { $0 == UInt8(ascii: " ") || $0 == UInt8(ascii: "|") }
    }

    /// Parses one traceback. Frames are indented; the first unindented line starts the exception, whose message extends to the end of the text or
    /// to the rule below it.
    private static func read(_ lines: ArraySlice<ArraySlice<UInt8>>) -> (String, [UInt8])? {
        guard let first = lines.first else { return nil }
        let margin = margin(first)
        let rest = lines.dropFirst().drop { $0.starts(with: margin) && $0.dropFirst(margin.count).starts(with: "  ".utf8) }
        guard let line = rest.first, line.starts(with: margin), let header = header(line.dropFirst(margin.count)) else {
            return nil
        }
        var message = Array(header.message)
        for line in rest.dropFirst() {
            let text = line.starts(with: margin) ? line.dropFirst(margin.count) : line
            if text.elementsEqual(rule) { break }
            message.append(UInt8(ascii: "\n"))
            message.append(contentsOf: text)
        }
        return (header.name, trimmed(message))
    }

    /// `module.Name: message` or `module.Name`.
    private static func header(_ line: ArraySlice<UInt8>) -> (name: String, message: ArraySlice<UInt8>)? {
        let dotted = line.prefix {
            (UInt8(ascii: "a")...UInt8(ascii: "z")).contains($0 | 0x20)
                || (UInt8(ascii: "0")...UInt8(ascii: "9")).contains($0)
                || $0 == UInt8(ascii: "_") || $0 == UInt8(ascii: ".")
        }
        let rest = line.dropFirst(dotted.count)
        guard dotted.count <= 256, let name = dotted.split(separator: UInt8(ascii: ".")).last, !name.isEmpty,
            rest.isEmpty || rest.first == UInt8(ascii: ":")
        else { return nil }
        let message = rest.dropFirst()
        return (
            String(decoding: name, as: UTF8.self), message.first == UInt8(ascii: " ") ? message.dropFirst() : message
        )
    }

    private static func trimmed(_ text: some Collection<UInt8>) -> [UInt8] {
        var trimmed = Array(text.drop { WireJSON.isSpace($0) })
        while let last = trimmed.last, WireJSON.isSpace(last) { trimmed.removeLast() }
        return trimmed
    }
}

/// An inference server's response, parsed from the error text of FIRST's functions: `API request failed with status code: N`, then lines with
/// `Response text: …` and `Response headers: {…}`.
package struct UpstreamErrorResponse {
    package var status: Int
    package var body: String?

    package init?(message: [UInt8]) {
        guard let found = message.firstRange(of: "API request failed with status code: ".utf8) else { return nil }
        let digits = message[found.upperBound...].prefix(4).prefix { (UInt8(ascii: "0")...UInt8(ascii: "9")).contains($0) }
        guard digits.count == 3, let status = Int(String(decoding: digits, as: UTF8.self)), (100...599).contains(status)
        else {
            return nil
        }
        self.status = status
        guard let label = message.firstRange(of: "Response text:".utf8, from: digits.endIndex) else { return }
        let text = Self.text(message, label.upperBound)
        body = text.isEmpty ? nil : String(decoding: text, as: UTF8.self)
    }

    private static let headersLabel = "\nResponse headers:"

    /// The response body that begins at `start`: one JSON value, or else everything before the headers.
    private static func text(_ message: [UInt8], _ start: Int) -> ArraySlice<UInt8> {
        let first = message[start...].firstIndex { !WireJSON.isSpace($0) } ?? message.count
        if first < message.count, message[first] == UInt8(ascii: "{") || message[first] == UInt8(ascii: "["),
            let end = WireJSON.end(of: message, from: first, limits: .default)
        {
            let rest = message[end...].drop { WireJSON.isSpace($0) }
            if rest.isEmpty || rest.starts(with: headersLabel.utf8.dropFirst()) { return message[first..<end] }
        }
        var end = message.count
        // Use the last label, because the body itself may contain such a line.
        var from = start
        while let found = message.firstRange(of: headersLabel.utf8, from: from) {
            end = found.lowerBound
            from = found.upperBound
        }
        while end > first, WireJSON.isSpace(message[end - 1]) { end -= 1 }
        return message[min(first, end)..<end]
    }
}

extension Array where Element == UInt8 {
    /// The first occurrence of `text` at or after `start`.
    package func firstRange(of text: String.UTF8View, from start: Int = 0) -> Range<Int>? {
        let wanted = Array(text)
        guard !wanted.isEmpty, count >= wanted.count, start <= count - wanted.count else { return nil }
        var at = start
        while at <= count - wanted.count {
            if self[at] == wanted[0], self[at..<at + wanted.count].elementsEqual(wanted) { return at..<at + wanted.count }
            at += 1
        }
        return nil
    }
}

extension ArraySlice where Element == UInt8 {
    fileprivate func hasSuffix(_ end: [UInt8]) -> Bool { count >= end.count && suffix(end.count).elementsEqual(end) }
}
