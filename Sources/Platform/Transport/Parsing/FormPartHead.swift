/// The header fields of one part of a form (RFC 7578 §4).
///
/// It reads bytes, as servers do. Swift's characters would end a line at U+2028, and join a quote or semicolon with a combining mark.
struct FormPartHead {
    /// The parameters of all `Content-Disposition` fields in their order, with names in lower case. One without `=` is empty.
    private(set) var parameters: [(name: String, value: Value)] = []
    /// Whether the content has a transfer encoding that changes it. Some servers apply that and others ignore it (RFC 7578 §4.7).
    private(set) var isEncoded = false

    struct Value {
        /// All of it up to the next parameter, including quotes.
        fileprivate let written: ArraySlice<UInt8>
        /// Without quotes and escapes. Clients escape a quote as `\"` or `%22`.
        let text: String

        /// Whether all servers read it alike: it has no escapes or semicolons, and nothing beside its quotes.
        var isPlain: Bool {
            let isQuoted = written.count >= 2 && written.first == quote && written.last == quote
            let inside = isQuoted ? written.dropFirst().dropLast() : written
            return !inside.contains { [quote, backslash, semicolon, UInt8(ascii: "%")].contains($0) }
        }

        /// Whether a server that splits parameters at each semicolon, even inside quotes, finds a `name` in it.
        var mayHideName: Bool {
            written.split(separator: semicolon, omittingEmptySubsequences: false).dropFirst().contains { parameter in
                ["name", "name*"].contains(parameter.prefix { $0 != UInt8(ascii: "=") }.trimmed.folded)
            }
        }
    }

    init(_ bytes: some Sequence<UInt8>) {
        for line in Array(bytes).split(whereSeparator: { $0 == 13 || $0 == 10 }) {
            let name = line.prefix { $0 != UInt8(ascii: ":") }
            let value = line[name.endIndex...].dropFirst()
            if name.folded == "content-disposition" { addParameters(of: value) }
            // Java's libraries name an encoding that changes nothing.
            if name.trimmed.folded == "content-transfer-encoding",
                !["7bit", "8bit", "binary"].contains(value.trimmed.folded)
            {
                isEncoded = true
            }
        }
    }

    private mutating func addParameters(of field: ArraySlice<UInt8>) {
        var rest = field.drop { $0 != semicolon }
        while rest.popFirst() != nil {
            let name = rest.prefix { $0 != UInt8(ascii: "=") && $0 != semicolon }
            rest = rest[name.endIndex...]
            if rest.first == UInt8(ascii: "=") { rest = rest.dropFirst().trimmed }
            parameters.append((name.trimmed.folded, Self.takeValue(from: &rest)))
        }
    }

    /// Reads up to the next semicolon outside quotes.
    private static func takeValue(from rest: inout ArraySlice<UInt8>) -> Value {
        let start = rest
        var quoted: [UInt8]?
        if rest.first == quote {
            quoted = []
            rest.removeFirst()
            while let byte = rest.popFirst(), byte != quote {
                let isEscape = byte == backslash && (rest.first == quote || rest.first == backslash)
                quoted?.append(isEscape ? rest.removeFirst() : byte)
            }
        }
        rest = rest.drop { $0 != semicolon }
        let written = start[..<rest.startIndex].trimmed
        let unescaped = (quoted ?? Array(written)).replacing("%22".utf8, with: [quote])
        return Value(written: written, text: String(decoding: unescaped, as: UTF8.self))
    }
}

private let quote = UInt8(ascii: "\"")
private let backslash = UInt8(ascii: "\\")
private let semicolon = UInt8(ascii: ";")

extension ArraySlice<UInt8> {
    fileprivate var trimmed: Self {
        var rest = drop { $0 == 32 || $0 == 9 }
        while rest.last == 32 || rest.last == 9 { rest.removeLast() }
        return rest
    }

    fileprivate var folded: String { String(decoding: self, as: UTF8.self).lowercased() }
}
