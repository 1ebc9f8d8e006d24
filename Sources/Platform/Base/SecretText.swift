/// Decodes a key, token or passphrase from a file that may have been edited by hand.
public enum SecretText {
    /// Decodes UTF-8 or UTF-16 and strips the byte order mark and trailing newlines. Returns nil for any other encoding.
    public static func decode(_ bytes: [UInt8]) -> String? {
        let isBigEndian = bytes.starts(with: [0xFE, 0xFF]) || bytes.first == 0
        let decoded: String?
        if isBigEndian || bytes.starts(with: [0xFF, 0xFE]) || bytes.dropFirst().first == 0 {
            let units = stride(from: 0, to: bytes.count - 1, by: 2).map { UInt16(bytes[$0]) | UInt16(bytes[$0 + 1]) << 8 }
            decoded = String(validating: isBigEndian ? units.map(\.byteSwapped) : units, as: UTF16.self)
        } else {
            decoded = String(validating: bytes, as: UTF8.self)
        }
        guard var scalars = decoded?.unicodeScalars else { return nil }
        if scalars.first == "\u{FEFF}" { scalars.removeFirst() }
        while scalars.last == "\n" || scalars.last == "\r" { scalars.removeLast() }
        return String(scalars)
    }

    /// Extracts the key or token from a file or variable, stripping whitespace, comment lines, `export API_KEY=`, quotes and `Bearer`. Malformed
    /// input is returned for the caller to reject.
    public static func token(in bytes: [UInt8]) -> String {
        var lines = (decode(bytes) ?? String(decoding: bytes, as: UTF8.self)).split(whereSeparator: \.isNewline).map(trim)
            .filter { !$0.isEmpty }
        if lines.count > 1 { lines.removeAll { $0.hasPrefix("#") } }
        guard lines.count == 1 else { return lines.joined(separator: "\n") }
        var token = assignedValue(in: lines[0]) ?? lines[0]
        if token.count > 1, token.first == token.last, token.first == "\"" || token.first == "'" {
            token = token.dropFirst().dropLast()
        }
        return String(token.prefix(7).lowercased() == "bearer " ? trim(token.dropFirst(7)) : token)
    }

    /// The value of `NAME=value`, but only if the name is typical of a secret, because a token itself may contain `=`.
    public static func assignedValue(in line: Substring) -> Substring? {
        guard let sign = line.firstIndex(of: "=") else { return nil }
        let name = trim(line[..<sign].dropFirst(line.hasPrefix("export ") ? 7 : 0)).uppercased()
        let value = trim(line[line.index(after: sign)...])
        let words: Set<Substring> = ["KEY", "APIKEY", "TOKEN", "SECRET", "PASSWORD", "PASSPHRASE", "NAME"]
        let isName =
            name.allSatisfy { $0.isLetter || $0.isNumber || $0 == "_" }
            && !words.isDisjoint(with: name.split(separator: "_"))
        return isName && value.contains { $0 != "=" } ? value : nil
    }

    private static func trim(_ text: Substring) -> Substring {
        var rest = text.drop(while: \.isWhitespace)
        while rest.last?.isWhitespace == true { rest.removeLast() }
        return rest
    }
}

extension [UInt8] {
    /// Shorter keys are placeholders such as `none`, which may be ordinary words of the text.
    private static let minHiddenKeyLength = 8

    /// The text with `[key]` in place of a key, also where that is escaped for JSON or for a URL.
    package func hiding(key: String) -> [UInt8] {
        guard key.count >= Self.minHiddenKeyLength else { return self }
        let inJSON = jsonEscaped(key)
        let inURL = key.replacing("+", with: "%2B").replacing("/", with: "%2F").replacing("=", with: "%3D")
        let spellings: Set = [key, inJSON, inJSON.replacing("/", with: "\\/"), inURL]
        return spellings.reduce(self) { $0.hiding(bytes: Array($1.utf8)) }
    }

    private func hiding(bytes secret: [UInt8]) -> [UInt8] {
        var hidden: [UInt8] = []
        var copied = 0
        for start in indices where start >= copied && self[start] == secret[0] && self[start...].starts(with: secret) {
            hidden += self[copied..<start]
            hidden += "[key]".utf8
            copied = start + secret.count
        }
        return copied == 0 ? self : hidden + self[copied...]
    }
}
