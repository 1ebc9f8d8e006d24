extension String {
    /// The text for a line of a log or a terminal: what others sent is shown, never obeyed.
    ///
    /// Control characters become spaces, those of C1 too, by which some terminals are steered as by ESC (ECMA-48 §5.3); so do separators of
    /// lines, and format characters, which can turn the order of what is read.
    public var withoutControlCharacters: String {
        guard !isPlain else { return self }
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

    /// All of it is printable ASCII.
    private var isPlain: Bool {
        var text = self
        return text.withUTF8 { bytes in
            // No branch a byte: eight or more are looked at together.
            var others: UInt8 = 0
            for byte in bytes { others |= byte &- 0x20 < 0x5F ? 0 : 1 }
            return others == 0
        }
    }
}

/// Text from outside, cut and with all but visible ASCII replaced: safe in a log line or on a terminal.
public func printable(_ text: some Sequence<UInt8>, limit: Int = 256) -> String {
    let shown = text.prefix(limit + 1).map { (0x20...0x7e).contains($0) ? $0 : UInt8(ascii: "?") }
    return String(decoding: shown.prefix(limit), as: UTF8.self) + (shown.count > limit ? "..." : "")
}
