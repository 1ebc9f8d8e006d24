/// Escapes text for a JSON string (RFC 8259 §7). C1 control characters are escaped too, because some terminals interpret them.
public func jsonEscaped(_ text: String) -> String {
    var escaped = TextBuffer(capacity: text.utf8.count)
    escaped.appendEscaped(text)
    return escaped.text
}

/// A JSON string with its quotes, or `null`.
public func jsonQuoted(_ text: String?) -> String { text.map { "\"\(jsonEscaped($0))\"" } ?? "null" }

/// Text for a path segment or a query value: all but the unreserved characters (RFC 3986 §2.3) become `%XX`.
public func percentEncoded(_ text: String) -> String {
    var encoded = ""
    for byte in text.utf8 {
        switch byte {
        case 48...57, 65...90, 97...122, 45, 46, 95, 126: encoded.unicodeScalars.append(Unicode.Scalar(byte))
        default: encoded += (byte < 16 ? "%0" : "%") + String(byte, radix: 16, uppercase: true)
        }
    }
    return encoded
}

/// `%41` → `A`, and in a query `+` → space; nil when malformed or not UTF-8.
public func decodePercent(_ bytes: some Sequence<UInt8>, plusIsSpace: Bool = false) -> String? {
    func hexDigit(_ byte: UInt8) -> Int? { Character(Unicode.Scalar(byte)).hexDigitValue }
    var decoded: [UInt8] = []
    var iterator = bytes.makeIterator()
    while let byte = iterator.next() {
        switch byte {
        case UInt8(ascii: "+") where plusIsSpace: decoded.append(32)
        case UInt8(ascii: "%"):
            guard let high = iterator.next().flatMap(hexDigit), let low = iterator.next().flatMap(hexDigit) else {
                return nil
            }
            decoded.append(UInt8(high << 4 | low))
        default: decoded.append(byte)
        }
    }
    return String(validating: decoded, as: UTF8.self)
}

/// Text in single quotes, as one word of a POSIX shell.
public func shellQuoted(_ text: String) -> String {
    // Iterate over scalars, because a character may combine a quote with an accent.
    let escaped = text.unicodeScalars.map { $0 == "'" ? #"'\''"# : String($0) }
    return "'\(escaped.joined())'"
}

/// Like `shellQuoted`, but text stays as it is if it has no character that a shell would act on.
public func shellWord(_ text: String) -> String {
    let isPlain = text.utf8.allSatisfy { byte in
        switch byte {
        case 48...57, 65...90, 97...122: true
        default: "%+,-./:=@_".utf8.contains(byte)
        }
    }
    return isPlain ? text : shellQuoted(text)
}

/// Text for the value of a label in Prometheus' text format.
public func prometheusEscaped(_ value: String) -> String {
    guard value.utf8.contains(where: { $0 == 0x22 || $0 == 0x5C || $0 == 0x0A }) else { return value }
    // Iterate over scalars, because a character may combine one of these with an accent.
    return value.unicodeScalars.reduce(into: "") { text, scalar in
        switch scalar {
        case "\\": text += "\\\\"
        case "\"": text += "\\\""
        case "\n": text += "\\n"
        default: text.unicodeScalars.append(scalar)
        }
    }
}

extension String {
    /// The text, made safe to print to a log or terminal even if it is untrusted.
    ///
    /// Replaces with spaces: control characters (including C1, which some terminals treat like ESC, ECMA-48 §5.3), line and paragraph separators,
    /// and format characters, which can reorder the displayed text.
    public var withoutControlCharacters: String {
        guard !isPrintableASCII else { return self }
        var clean = ""
        clean.reserveCapacity(utf8.count)
        for scalar in unicodeScalars {
            switch scalar.properties.generalCategory {
            case .control, .format, .lineSeparator, .paragraphSeparator: clean.unicodeScalars.append(" ")
            default: clean.unicodeScalars.append(scalar)
            }
        }
        return clean
    }

    /// Whether the string is entirely printable ASCII.
    private var isPrintableASCII: Bool {
        var text = self
        return text.withUTF8 { bytes in
            // No branch per byte, so the loop is vectorized.
            var unprintable: UInt8 = 0
            for byte in bytes { unprintable |= byte &- 0x20 < 0x5F ? 0 : 1 }
            return unprintable == 0
        }
    }
}

/// Makes untrusted text safe for a log or terminal by truncating it and replacing everything but printable ASCII.
public func printable(_ text: some Sequence<UInt8>, limit: Int = 256) -> String {
    let sanitized = text.prefix(limit + 1).map { (0x20...0x7e).contains($0) ? $0 : UInt8(ascii: "?") }
    return String(decoding: sanitized.prefix(limit), as: UTF8.self) + (sanitized.count > limit ? "..." : "")
}
