import Base
import Globus

/// Parses Python's `repr` of plain data, as an independent source of a vector's expected value.
struct PythonLiteral {
    struct NotALiteral: Error {}

    private let scalars: [Unicode.Scalar]
    private var position = 0

    static func read(_ text: String) throws -> WireValue {
        var reader = PythonLiteral(scalars: Array(text.unicodeScalars))
        let value = try reader.value()
        guard reader.position == reader.scalars.count else { throw NotALiteral() }
        return value
    }

    private init(scalars: [Unicode.Scalar]) { self.scalars = scalars }

    private mutating func value() throws -> WireValue {
        guard position < scalars.count else { throw NotALiteral() }
        switch scalars[position] {
        case "'", "\"": return .string(String(String.UnicodeScalarView(try quoted())))
        case "b":
            position += 1
            return .bytes(try quoted().map { UInt8($0.value) })
        case "[": return .list(try items(until: "]").items)
        case "(": return .tuple(try items(until: ")").items)
        case "{":
            let found = try items(until: "}")
            return .dictionary(zip(found.keys, found.items).map { WirePair(key: $0, value: $1) })
        default: return try word()
        }
    }

    private mutating func word() throws -> WireValue {
        let start = position
        while position < scalars.count, !",]}): ".unicodeScalars.contains(scalars[position]) { position += 1 }
        let text = String(String.UnicodeScalarView(scalars[start..<position]))
        switch text {
        case "None", "nan", "inf", "-inf": return .null
        case "True": return .bool(true)
        case "False": return .bool(false)
        default:
            if let value = Int64(text) { return .integer(value) }
            if text.allSatisfy({ $0.isNumber || $0 == "-" }) { return .largeInteger(text) }
            guard let value = Double(text) else { throw NotALiteral() }
            return .double(value)
        }
    }

    private mutating func items(until close: Unicode.Scalar) throws -> (keys: [WireValue], items: [WireValue]) {
        var found: (keys: [WireValue], items: [WireValue]) = ([], [])
        position += 1
        while position < scalars.count, scalars[position] != close {
            var item = try value()
            if position < scalars.count, scalars[position] == ":" {
                found.keys.append(item)
                position += 2
                item = try value()
            }
            found.items.append(item)
            while position < scalars.count, scalars[position] == "," || scalars[position] == " " { position += 1 }
        }
        position += 1
        return found
    }

    private mutating func quoted() throws -> [Unicode.Scalar] {
        let quote = scalars[position]
        position += 1
        var text: [Unicode.Scalar] = []
        while position < scalars.count, scalars[position] != quote {
            guard scalars[position] == "\\" else {
                text.append(scalars[position])
                position += 1
                continue
            }
            let escapes: [Unicode.Scalar: Unicode.Scalar] = [
                "n": "\n", "t": "\t", "r": "\r", "\\": "\\", "'": "'", "\"": "\"",
            ]
            let digits: [Unicode.Scalar: Int] = ["x": 2, "u": 4, "U": 8]
            let escape = scalars[position + 1]
            position += 2
            if let count = digits[escape] {
                let code = UInt32(String(String.UnicodeScalarView(scalars[position..<position + count])), radix: 16) ?? 0
                text.append(Unicode.Scalar(code) ?? "\u{FFFD}")
                position += count
            } else {
                text.append(escapes[escape] ?? escape)
            }
        }
        guard position < scalars.count else { throw NotALiteral() }
        position += 1
        return text
    }
}
