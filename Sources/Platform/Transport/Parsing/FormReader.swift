/// A streaming multipart form parser (RFC 7578) for bodies that are not buffered. Feed it with `add` and read events with `next`.
public struct FormReader {
    public enum Event: Equatable, Sendable {
        /// A field starts. File uploads also have the sender's file name.
        case part(name: String, fileName: String?)
        /// A chunk of the field's value.
        case content([UInt8])
        /// The field's value is complete.
        case partEnd
        /// The form is complete.
        case end
    }

    private enum ParseState { case preamble, afterBoundary, head, value, content, end }

    /// The part delimiter: CRLF followed by the boundary.
    private let delimiter: [UInt8]
    /// Starts with CRLF so that the first boundary can be at the very start of the body.
    private var buffer: [UInt8] = [13, 10]
    private var at = 0
    private var state = ParseState.preamble
    private var parts = 0

    /// - Parameter boundary: the result of `InferenceBody.boundary`.
    public init(boundary: String) { delimiter = Array("\r\n--\(boundary)".utf8) }

    public mutating func add(_ bytes: UnsafeRawBufferPointer) {
        buffer.removeFirst(at)
        at = 0
        buffer.append(contentsOf: bytes)
    }

    /// The next event; nil if more input is needed.
    public mutating func next() throws(HTTPSyntaxError) -> Event? {
        while true {
            switch state {
            case .preamble:
                guard let found = find(delimiter) else {
                    // The preamble before the first boundary is ignored.
                    at = max(at, buffer.count - delimiter.count)
                    return nil
                }
                at = found + delimiter.count
                state = .afterBoundary
            case .afterBoundary:
                while at < buffer.count, buffer[at] == 32 || buffer[at] == 9 { at += 1 }
                guard at + 2 <= buffer.count else { return nil }
                if buffer[at] == 45, buffer[at + 1] == 45 {
                    state = .end
                    return .end
                }
                guard buffer[at] == 13, buffer[at + 1] == 10 else { throw Self.malformed("a boundary is followed by text") }
                parts += 1
                guard parts <= InferenceBody.maxParts else {
                    throw Self.malformed("a form may have at most \(InferenceBody.maxParts) parts")
                }
                state = .head
            case .head:
                let blankLine = Array("\r\n\r\n".utf8)
                let found = find(blankLine)
                // The blank line may have arrived in part.
                guard (found ?? buffer.count - blankLine.count + 1) - at <= InferenceBody.maxPartHeadBytes else {
                    throw Self.malformed("a part's head is too long")
                }
                guard let found else { return nil }
                let head = FormPartHead(buffer[at..<found])
                // If the value is empty, the head's final CRLF may also be the one before the next boundary.
                at = found + 2
                state = .value
                return try Self.part(head)
            case .value:
                guard buffer.count - at >= delimiter.count else { return nil }
                if !buffer[at...].starts(with: delimiter) { at += 2 }
                state = .content
            case .content:
                if let found = find(delimiter) {
                    if found > at {
                        defer { at = found }
                        return .content(Array(buffer[at..<found]))
                    }
                    at = found + delimiter.count
                    state = .afterBoundary
                    return .partEnd
                }
                let safeEnd = buffer.count - delimiter.count + 1
                guard safeEnd > at else { return nil }
                defer { at = safeEnd }
                return .content(Array(buffer[at..<safeEnd]))
            case .end: return nil
            }
        }
    }

    private func find(_ word: [UInt8]) -> Int? {
        buffer.withUnsafeBytes { InferenceBody.find(word, in: $0, from: at) }
    }

    /// The field name and file name of a part (RFC 7578 §4.2).
    private static func part(_ head: FormPartHead) throws(HTTPSyntaxError) -> Event {
        let names = head.parameters.filter { $0.name == "name" }
        guard let name = names.first else { throw malformed("a part has no name") }
        guard names.count == 1 else { throw malformed("a part has two names") }
        return .part(name: name.value.text, fileName: head.parameters.last { $0.name == "filename" }?.value.text)
    }

    private static func malformed(_ reason: String) -> HTTPSyntaxError {
        HTTPSyntaxError(status: 400, reason: "the body is not a valid multipart form: \(reason)")
    }
}
