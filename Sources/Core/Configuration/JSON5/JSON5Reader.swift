import Base

/// Parses JSON5 (spec.json5.org, version 1.0.0) and records the position of every value and key.
///
/// Foundation's parser reports no lines and accepts duplicate keys. This one stops at the first syntax error, lists duplicate keys, and limits
/// nesting to `maxDepth`.
package struct JSON5Reader {
    /// Maximum nesting depth of objects and arrays.
    static let maxDepth = 64

    package let source: JSON5Source
    package var index = 0
    private var path = FieldPath()
    private var duplicateKeys: [JSON5Error] = []

    /// Parses a whole document: one value, surrounded only by whitespace and comments.
    ///
    /// - Parameter limit: the maximum size in bytes.
    package static func read(_ bytes: [UInt8], atMost limit: Int = JSON5Source.maxBytes) throws(JSON5Error)
        -> JSON5Document
    {
        var reader = JSON5Reader(source: try JSON5Source(bytes, atMost: limit))
        try reader.skipSpace()
        let root = try reader.value()
        try reader.skipSpace()
        guard reader.index == reader.source.scalars.count else {
            throw reader.failure("found \(reader.found); allowed after the end of the document: nothing")
        }
        return JSON5Document(root: root, duplicateKeys: reader.duplicateKeys)
    }

    private init(source: JSON5Source) { self.source = source }

    /// The scalar at the current position; nil at the end.
    package var next: Unicode.Scalar? { scalar(0) }

    func scalar(_ ahead: Int) -> Unicode.Scalar? {
        index + ahead < source.scalars.count ? source.scalars[index + ahead] : nil
    }

    /// An error at the current position, or at `index`.
    package func failure(_ message: String, at index: Int? = nil) -> JSON5Error {
        JSON5Error(position: source.position(of: index ?? self.index), field: path.description, message: message)
    }

    /// Describes the input at the current position, for an error message.
    var found: String {
        guard let next else { return "the end of the file" }
        return next == "\n" || next == "\r" ? "the end of the line" : Quoting.excerpt(String(next))
    }

    private mutating func value() throws(JSON5Error) -> JSON5Value {
        let start = index
        let content: JSON5Content
        switch next {
        case "{": content = .object(try object())
        case "[": content = .array(try array())
        case "\"", "'": content = .string(try string())
        case .some("+"), .some("-"), .some("."), .some("0"..."9"): content = .number(try number())
        case .some(let scalar) where Self.startsIdentifier(scalar) || scalar == "\\": content = try word()
        default: throw failure("found \(found); allowed: a value")
        }
        return JSON5Value(position: source.position(of: start), content: content, range: start..<index)
    }

    private mutating func word() throws(JSON5Error) -> JSON5Content {
        let start = index
        let word = try identifier()
        switch word {
        case "true": return .boolean(true)
        case "false": return .boolean(false)
        case "null": return .null
        case "Infinity", "NaN":
            index = start
            return .number(try number())
        default:
            throw failure("found \(Quoting.cut(word)); allowed: a value (a string needs quotes)", at: start)
        }
    }

    private mutating func object() throws(JSON5Error) -> [JSON5Member] {
        let start = index
        try enter()
        var members: [JSON5Member] = []
        var lines: [String: Int] = [:]
        while try !closes("}", startedAt: start) {
            let keyIndex = index
            let key = next == "\"" || next == "'" ? try string() : try identifier()
            let keyPosition = source.position(of: keyIndex)
            path.steps.append(.key(key))
            let earlier = lines[key]
            lines[key] = earlier ?? keyPosition.line
            try skipSpace()
            guard next == ":" else { throw failure("found \(found); allowed: \":\" between a key and its value") }
            index += 1
            try skipSpace()
            let value = try value()
            if let earlier {
                duplicateKeys.append(failure("the key is given twice; first in line \(earlier)", at: keyIndex))
            } else {
                members.append(JSON5Member(key: key, keyPosition: keyPosition, value: value))
            }
            path.steps.removeLast()
            try separator("}", startedAt: start)
        }
        leave()
        return members
    }

    private mutating func array() throws(JSON5Error) -> [JSON5Value] {
        let start = index
        try enter()
        var values: [JSON5Value] = []
        while try !closes("]", startedAt: start) {
            path.steps.append(.item(values.count))
            values.append(try value())
            path.steps.removeLast()
            try separator("]", startedAt: start)
        }
        leave()
        return values
    }

    private mutating func enter() throws(JSON5Error) {
        guard depth < Self.maxDepth else {
            throw failure("objects and arrays are nested more than \(Self.maxDepth) deep, which is the limit")
        }
        depth += 1
        index += 1
    }

    private mutating func leave() {
        depth -= 1
        index += 1
    }

    private var depth = 0

    private mutating func closes(_ bracket: Unicode.Scalar, startedAt start: Int) throws(JSON5Error) -> Bool {
        try skipSpace()
        guard next != nil else { throw unclosed(bracket, startedAt: start) }
        return next == bracket
    }

    /// Consumes the comma after an element. Only the closing bracket may appear instead.
    private mutating func separator(_ bracket: Unicode.Scalar, startedAt start: Int) throws(JSON5Error) {
        try skipSpace()
        guard next != nil else { throw unclosed(bracket, startedAt: start) }
        if next == "," {
            index += 1
        } else if next != bracket {
            throw failure("found \(found); allowed: \",\" or \"\(bracket)\"")
        }
    }

    private func unclosed(_ bracket: Unicode.Scalar, startedAt start: Int) -> JSON5Error {
        let line = source.position(of: start).line
        return failure("found the end of the file; allowed: \"\(bracket)\", to close what begins in line \(line)")
    }
}

/// White space and comments (JSON5 §7, §8).
extension JSON5Reader {
    mutating func skipSpace() throws(JSON5Error) {
        while let scalar = next {
            if Self.isSpace(scalar) || Self.endsLine(scalar) {
                index += 1
            } else if scalar == "/", self.scalar(1) == "/" {
                while let scalar = next, !Self.endsLine(scalar) { index += 1 }
            } else if scalar == "/", self.scalar(1) == "*" {
                try skipBlockComment()
            } else {
                return
            }
        }
    }

    private mutating func skipBlockComment() throws(JSON5Error) {
        let start = index
        index += 2
        while let scalar = next {
            if scalar == "*", self.scalar(1) == "/" {
                index += 2
                return
            }
            index += 1
        }
        throw failure("a comment begins here and is not closed; allowed: \"*/\" at its end", at: start)
    }

    package static func endsLine(_ scalar: Unicode.Scalar) -> Bool {
        switch scalar {
        case "\n", "\r", "\u{2028}", "\u{2029}": true
        default: false
        }
    }

    private static func isSpace(_ scalar: Unicode.Scalar) -> Bool {
        switch scalar {
        case "\t", "\u{0B}", "\u{0C}", " ", "\u{A0}", "\u{FEFF}": true
        default: !scalar.isASCII && scalar.properties.generalCategory == .spaceSeparator
        }
    }

    // Numbers (JSON5 §6): decimal, hexadecimal, `Infinity` and `NaN`, each with an optional sign.

    package mutating func number() throws(JSON5Error) -> JSON5Number {
        let start = index
        let isNegative = next == "-"
        if next == "+" || next == "-" { index += 1 }
        var number: JSON5Number
        if consume("Infinity") {
            number = JSON5Number(text: "", value: .infinity)
        } else if consume("NaN") {
            number = JSON5Number(text: "", value: .nan)
        } else if next == "0", scalar(1) == "x" || scalar(1) == "X" {
            number = try hexadecimalNumber()
        } else {
            number = try decimalNumber(startedAt: start)
        }
        if let next, Self.continuesIdentifier(next) || next == "\\" || next == "." {
            throw failure("found \(found) right after a number; allowed: \",\", a bracket, space or a comment")
        }
        if isNegative {
            number.value.negate()
            number.integer = number.integer.map { -$0 }
        }
        number.text = String(String.UnicodeScalarView(source.scalars[start..<index]))
        return number
    }

    private mutating func consume(_ word: String) -> Bool {
        let scalars = Array(word.unicodeScalars)
        guard source.scalars[index...].starts(with: scalars) else { return false }
        index += scalars.count
        return true
    }

    private mutating func hexadecimalNumber() throws(JSON5Error) -> JSON5Number {
        index += 2
        let start = index
        while let next, Self.hexadecimalDigit(next) != nil { index += 1 }
        guard index > start else { throw failure("found \(found); allowed: hexadecimal digits after 0x") }
        let digits = String(String.UnicodeScalarView(source.scalars[start..<index]))
        guard let value = Double("0x" + digits) else { throw failure("found a number that cannot be read", at: start) }
        return JSON5Number(text: "", value: value, integer: Int(digits, radix: 16))
    }

    private mutating func decimalNumber(startedAt start: Int) throws(JSON5Error) -> JSON5Number {
        let whole = digits()
        if whole.count > 1, whole.hasPrefix("0") {
            throw failure("found a number with a leading 0; allowed: decimal without it, or 0x…", at: start)
        }
        var fraction = ""
        if next == "." {
            index += 1
            fraction = digits()
        }
        guard !whole.isEmpty || !fraction.isEmpty else { throw failure("found \(found); allowed: the digits of a number") }
        var exponent = ""
        if next == "e" || next == "E" {
            index += 1
            if next == "-" { exponent = "-" }
            if next == "+" || next == "-" { index += 1 }
            let power = digits()
            guard !power.isEmpty else { throw failure("found \(found); allowed: the digits of an exponent") }
            exponent += power
        }
        let text = "\(whole.isEmpty ? "0" : whole).\(fraction.isEmpty ? "0" : fraction)e\(exponent.isEmpty ? "0" : exponent)"
        guard let value = Double(text) else { throw failure("found a number that cannot be read", at: start) }
        // Digits alone are exact at any length; 1e3 and 2.0 are whole numbers as far as a Double is exact.
        let isPlain = fraction.isEmpty && exponent.isEmpty
        let integer = isPlain ? Int(whole) : (abs(value) <= 9_007_199_254_740_992 ? Int(exactly: value) : nil)
        return JSON5Number(text: "", value: value, integer: integer)
    }

    private mutating func digits() -> String {
        let start = index
        while let next, ("0"..."9").contains(next) { index += 1 }
        return String(String.UnicodeScalarView(source.scalars[start..<index]))
    }

    // Strings (JSON5 §5) and unquoted keys (JSON5 §3: the IdentifierName of ECMAScript 5.1).

    package mutating func string() throws(JSON5Error) -> String {
        let start = index
        let quote = next
        index += 1
        var text = String.UnicodeScalarView()
        while let scalar = next {
            switch scalar {
            case quote:
                index += 1
                return String(text)
            case "\\":
                try escape(into: &text)
            case "\n", "\r":
                throw failure("a string begins here and is not closed before the end of its line", at: start)
            default:
                text.append(scalar)
                index += 1
            }
        }
        throw failure("a string begins here and is not closed before the end of the file", at: start)
    }

    mutating func identifier() throws(JSON5Error) -> String {
        let start = index
        var text = String.UnicodeScalarView()
        while let scalar = next {
            let here = index
            var decoded = scalar
            if scalar == "\\" {
                guard self.scalar(1) == "u" else { throw failure("found \"\\\"; allowed in a key without quotes: \\uXXXX") }
                index += 2
                decoded = try utf16Escape(startedAt: here)
            }
            let isValid = Self.startsIdentifier(decoded) || (!text.isEmpty && Self.continuesIdentifier(decoded))
            guard isValid else {
                if scalar == "\\" {
                    throw failure("found an escape that is not valid in an unquoted key; allowed: a quoted key", at: here)
                }
                break
            }
            if scalar != "\\" { index += 1 }
            text.append(decoded)
        }
        guard !text.isEmpty else { throw failure("found \(found); allowed: a key", at: start) }
        return String(text)
    }

    static func startsIdentifier(_ scalar: Unicode.Scalar) -> Bool {
        if scalar == "$" || scalar == "_" { return true }
        return switch scalar.properties.generalCategory {
        case .uppercaseLetter, .lowercaseLetter, .titlecaseLetter, .modifierLetter, .otherLetter, .letterNumber: true
        default: false
        }
    }

    static func continuesIdentifier(_ scalar: Unicode.Scalar) -> Bool {
        if scalar == "\u{200C}" || scalar == "\u{200D}" { return true }
        return switch scalar.properties.generalCategory {
        case .nonspacingMark, .spacingMark, .decimalNumber, .connectorPunctuation: true
        default: startsIdentifier(scalar)
        }
    }

    private mutating func escape(into text: inout String.UnicodeScalarView) throws(JSON5Error) {
        let start = index
        index += 1
        guard let scalar = next else { throw failure("found the end of the file; allowed: the rest of a string") }
        index += 1
        switch scalar {
        case "b": text.append("\u{08}")
        case "f": text.append("\u{0C}")
        case "n": text.append("\n")
        case "r": text.append("\r")
        case "t": text.append("\t")
        case "v": text.append("\u{0B}")
        case "x": text.append(Unicode.Scalar(UInt8(truncatingIfNeeded: try hexadecimal(digits: 2, startedAt: start))))
        case "u": text.append(try utf16Escape(startedAt: start))
        case "0":
            if let next, ("0"..."9").contains(next) { throw octal(at: start) }
            text.append("\0")
        case "1"..."9": throw octal(at: start)
        case "\r":
            // A line continuation adds nothing; CR LF is one line end.
            if next == "\n" { index += 1 }
        case "\n", "\u{2028}", "\u{2029}": break
        default: text.append(scalar)
        }
    }

    private func octal(at start: Int) -> JSON5Error {
        failure("found an escape with a digit; allowed: \\xHH or \\uHHHH", at: start)
    }

    /// The rest of `\uXXXX`, with its second half where the first is a high surrogate.
    private mutating func utf16Escape(startedAt start: Int) throws(JSON5Error) -> Unicode.Scalar {
        let first = try hexadecimal(digits: 4, startedAt: start)
        if let scalar = Unicode.Scalar(first) { return scalar }
        guard first < 0xDC00, next == "\\", scalar(1) == "u" else { throw unpairedSurrogate(at: start) }
        index += 2
        let second = try hexadecimal(digits: 4, startedAt: start)
        guard (0xDC00...0xDFFF).contains(second),
            let scalar = Unicode.Scalar(0x10000 + (first - 0xD800) << 10 + (second - 0xDC00))
        else { throw unpairedSurrogate(at: start) }
        return scalar
    }

    private func unpairedSurrogate(at start: Int) -> JSON5Error {
        failure("found half of a surrogate pair; allowed: both halves, \\uD8XX\\uDCXX", at: start)
    }

    private mutating func hexadecimal(digits: Int, startedAt start: Int) throws(JSON5Error) -> UInt32 {
        var value: UInt32 = 0
        for _ in 0..<digits {
            guard let next, let digit = Self.hexadecimalDigit(next) else {
                throw failure(
                    "found \(found); allowed: \(digits) hexadecimal digits after \\\(digits == 2 ? "x" : "u")", at: start)
            }
            value = value << 4 | digit
            index += 1
        }
        return value
    }

    static func hexadecimalDigit(_ scalar: Unicode.Scalar) -> UInt32? {
        switch scalar {
        case "0"..."9": scalar.value - 0x30
        case "a"..."f": scalar.value - 0x61 + 10
        case "A"..."F": scalar.value - 0x41 + 10
        default: nil
        }
    }
}

/// The scalars of a text and its lines.
package struct JSON5Source: Sendable {
    /// Maximum file size, in bytes.
    package static let maxBytes = 1_048_576

    package let scalars: [Unicode.Scalar]
    /// The index of the first scalar of each line. Lines end as editors count them: at LF, CR LF or CR.
    private let lineStarts: [Int]

    package init(_ bytes: [UInt8], atMost limit: Int = maxBytes) throws(JSON5Error) {
        guard bytes.count <= limit else {
            let start = SourcePosition(line: 1, column: 1)
            throw JSON5Error(
                position: start, field: "",
                message: "the file is longer than 1 MiB (\(Self.maxBytes) bytes), which is the limit")
        }
        do { self.init(try TextDecoder.text(of: bytes)) } catch {
            let valid = JSON5Source(error.validText)
            throw JSON5Error(position: valid.position(of: valid.scalars.count), field: "", message: error.description)
        }
    }

    private init(_ text: String) {
        scalars = Array(text.unicodeScalars)
        lineStarts = Self.lineStarts(of: scalars)
    }

    /// The line and column of the scalar at `index`, which may be the end of the text.
    package func position(of index: Int) -> SourcePosition {
        var low = 0
        var high = lineStarts.count
        while high - low > 1 {
            let middle = (low + high) / 2
            if lineStarts[middle] <= index { low = middle } else { high = middle }
        }
        return SourcePosition(line: low + 1, column: index - lineStarts[low] + 1)
    }

    private static func lineStarts(of scalars: [Unicode.Scalar]) -> [Int] {
        var starts = [0]
        for (index, scalar) in scalars.enumerated() {
            let endsLine = scalar == "\n" || (scalar == "\r" && (index + 1 == scalars.count || scalars[index + 1] != "\n"))
            if endsLine { starts.append(index + 1) }
        }
        return starts
    }
}
