import Base
import Trust

/// What is sent with traces to whoever takes them, out of a file that only its owner can read: a line each, `Name: value`.
struct TraceHeaders {
    static let linesAllowed = 32

    let fields: [(name: String, value: String)]

    /// - Throws: what is wrong with the file, never what stands in it.
    init(file: String?) throws(TrustError) {
        guard let file else {
            self.fields = []
            return
        }
        guard let text = SecretText.decode(try SecretFile.read(file)) else {
            throw Self.wrong(file, "is neither UTF-8 nor UTF-16")
        }
        let lines = text.split(whereSeparator: \.isNewline)
        guard lines.count <= Self.linesAllowed else { throw Self.wrong(file, "has more than \(Self.linesAllowed) lines") }
        var fields: [(name: String, value: String)] = []
        for (number, line) in lines.enumerated() {
            let parts = line.split(separator: ":", maxSplits: 1).map { $0.drop(while: \.isWhitespace) }
            guard parts.count == 2, !parts[1].isEmpty, !parts[0].isEmpty, parts[0].utf8.allSatisfy(Self.isOfName),
                parts[1].utf8.allSatisfy({ $0 >= 32 && $0 != 127 })
            else { throw Self.wrong(file, "line \(number + 1) is not of the form `Name: value`") }
            fields.append((String(parts[0]), String(parts[1])))
        }
        self.fields = fields
    }

    private static func wrong(_ file: String, _ what: String) -> TrustError { TrustError(.file, "\(file) \(what)") }

    /// RFC 9110 §5.6.2.
    private static func isOfName(_ byte: UInt8) -> Bool {
        switch byte {
        case 48...57, 65...90, 97...122: true
        default: "!#$%&'*+-.^_`|~".utf8.contains(byte)
        }
    }
}
