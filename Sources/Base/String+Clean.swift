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
            var others: UInt8 = 0
            for byte in bytes { others |= byte &- 0x20 < 0x5F ? 0 : 1 }
            return others == 0
        }
    }
}

/// Makes untrusted text safe for a log or terminal by truncating it and replacing everything but printable ASCII.
public func printable(_ text: some Sequence<UInt8>, limit: Int = 256) -> String {
    let shown = text.prefix(limit + 1).map { (0x20...0x7e).contains($0) ? $0 : UInt8(ascii: "?") }
    return String(decoding: shown.prefix(limit), as: UTF8.self) + (shown.count > limit ? "..." : "")
}
