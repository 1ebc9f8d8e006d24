/// Decodes a key, token or passphrase from a file that may have been edited by hand.
public enum SecretText {
    /// The text without the line ends that follow it.
    public static func decode(_ bytes: [UInt8]) throws(TextError) -> String {
        var scalars = try TextDecoder.text(of: bytes).unicodeScalars
        while scalars.last == "\n" || scalars.last == "\r" { scalars.removeLast() }
        return String(scalars)
    }

    /// Extracts the key or token from a file or variable, stripping whitespace, comment lines, `export API_KEY=`, quotes and `Bearer`. Malformed
    /// input is returned for the caller to reject.
    public static func token(in text: String) -> String {
        var lines = text.split(whereSeparator: \.isNewline).map(trim).filter { !$0.isEmpty }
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
        // A variable that was filled from a file has that file's byte order mark.
        var rest = text.drop { $0.isWhitespace || $0 == "\u{FEFF}" }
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
