import CLinux
import Glibc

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
    private var held: [UInt8] = [13, 10]
    private var at = 0
    private var state = ParseState.preamble
    private var parts = 0

    /// - Parameter boundary: the result of `InferenceBody.boundary`.
    public init(boundary: String) { delimiter = Array("\r\n--\(boundary)".utf8) }

    public mutating func add(_ bytes: UnsafeRawBufferPointer) {
        held.removeFirst(at)
        at = 0
        held.append(contentsOf: bytes)
    }

    /// The next event; nil if more input is needed.
    public mutating func next() throws(HTTPSyntaxError) -> Event? {
        while true {
            switch state {
            case .preamble:
                guard let found = find(delimiter) else {
                    // The preamble before the first boundary is ignored.
                    at = max(at, held.count - delimiter.count)
                    return nil
                }
                at = found + delimiter.count
                state = .afterBoundary
            case .afterBoundary:
                while at < held.count, held[at] == 32 || held[at] == 9 { at += 1 }
                guard at + 2 <= held.count else { return nil }
                if held[at] == 45, held[at + 1] == 45 {
                    state = .end
                    return .end
                }
                guard held[at] == 13, held[at + 1] == 10 else { throw Self.malformed("a boundary is followed by text") }
                parts += 1
                guard parts <= InferenceBody.partsAllowed else {
                    throw Self.malformed("a form may have at most \(InferenceBody.partsAllowed) parts")
                }
                state = .head
            case .head:
                guard let found = find(Array("\r\n\r\n".utf8)) else {
                    guard held.count - at <= InferenceBody.partHeadBytes else {
                        throw Self.malformed("a part's head is too long")
                    }
                    return nil
                }
                let head = String(decoding: held[at..<found], as: UTF8.self)
                // If the value is empty, the head's final CRLF may also be the one before the next boundary.
                at = found + 2
                state = .value
                return try Self.part(head)
            case .value:
                guard held.count - at >= delimiter.count else { return nil }
                if !held[at...].starts(with: delimiter) { at += 2 }
                state = .content
            case .content:
                if let found = find(delimiter) {
                    if found > at {
                        defer { at = found }
                        return .content(Array(held[at..<found]))
                    }
                    at = found + delimiter.count
                    state = .afterBoundary
                    return .partEnd
                }
                let safeEnd = held.count - delimiter.count + 1
                guard safeEnd > at else { return nil }
                defer { at = safeEnd }
                return .content(Array(held[at..<safeEnd]))
            case .end: return nil
            }
        }
    }

    private func find(_ word: [UInt8]) -> Int? {
        held.withUnsafeBytes { bytes in
            guard let base = bytes.baseAddress, at < bytes.count,
                let found = memmem(base + at, bytes.count - at, word, word.count)
            else { return nil }
            return UnsafeRawPointer(found) - base
        }
    }

    /// Parses the field name and file name from a part's headers (RFC 7578 §4.2).
    private static func part(_ head: String) throws(HTTPSyntaxError) -> Event {
        var name: String?
        var fileName: String?
        for line in head.split(whereSeparator: \.isNewline) where line.lowercased().hasPrefix("content-disposition:") {
            for (key, value) in parameters(line) {
                if key == "name" {
                    guard name == nil else { throw malformed("a part has two names") }
                    name = value
                } else if key == "filename" {
                    fileName = value
                }
            }
        }
        guard let name else { throw malformed("a part has no name") }
        return .part(name: name, fileName: fileName)
    }

    /// Parses `; key="value"` parameters. Clients escape a quote in a value as `\"` or `%22`.
    private static func parameters(_ line: Substring) -> [(String, String)] {
        var found: [(String, String)] = []
        var rest = line.drop { $0 != ";" }
        while rest.first == ";" {
            rest = rest.dropFirst().drop { $0 == " " || $0 == "\t" }
            let key = rest.prefix { $0 != "=" && $0 != ";" }
            rest = rest.dropFirst(key.count)
            guard rest.first == "=" else { continue }
            rest = rest.dropFirst()
            var value = ""
            if rest.first == "\"" {
                rest = rest.dropFirst()
                while let next = rest.popFirst(), next != "\"" {
                    if next == "\\", rest.first == "\"" || rest.first == "\\", let escaped = rest.popFirst() {
                        value.append(escaped)
                    } else {
                        value.append(next)
                    }
                }
                rest = rest.drop { $0 != ";" }
            } else {
                value = String(rest.prefix { $0 != ";" })
                rest = rest.dropFirst(value.count)
            }
            found.append((key.lowercased(), value.replacing("%22", with: "\"")))
        }
        return found
    }

    private static func malformed(_ reason: String) -> HTTPSyntaxError {
        HTTPSyntaxError(status: 400, reason: "the body is not a valid multipart form: \(reason)")
    }
}
