import Glibc

/// Writes JSON (RFC 8259) as Python's `json.dumps` does.
struct WireJSONWriter: ~Copyable {
    let style: WireJSON.Style
    let ascii: Bool
    var copiesSlices = false
    var buffer: TextBuffer

    init(style: WireJSON.Style, ascii: Bool, buffer: consuming TextBuffer = TextBuffer()) {
        self.buffer = buffer
        self.style = style
        self.ascii = ascii
    }

    private mutating func raw(_ character: Unicode.Scalar) { buffer.append(byte: UInt8(ascii: character)) }

    private mutating func separator(_ character: Unicode.Scalar) {
        raw(character)
        if style == .python { raw(" ") }
    }

    mutating func value(_ value: WireValue) {
        switch value {
        case .null: buffer.append("null")
        case .bool(let value): value ? buffer.append("true") : buffer.append("false")
        case .integer(let value): buffer.append(Int(value))
        case .largeInteger(let text), .literal(let text): buffer.append(text)
        case .double(let value): buffer.append(value.isFinite ? PythonFloat.text(value) : "null")
        case .string(let text): string(text)
        case .encoded(let text): copiesSlices ? copy(text) : string(text.decoded)
        case .bytes(let bytes): string(Base64.encode(bytes))
        case .list(let items), .tuple(let items): array(items)
        case .dictionary(let pairs): object(pairs) { _, _ in }
        case .slice(let slice): copiesSlices ? copy(slice) : self.value(slice.expanded)
        }
    }

    private mutating func copy(_ text: EncodedText) {
        raw("\"")
        text.withBytes { buffer.append($0) }
        raw("\"")
    }

    /// Line breaks would end an event of a stream. They can only stand between values.
    private mutating func copy(_ slice: JSONSlice) {
        let bytes = slice.bytes
        func contains(_ byte: Int32) -> Bool { bytes.baseAddress.flatMap { memchr($0, byte, bytes.count) } != nil }
        guard contains(0x0A) || contains(0x0D) else { return buffer.append(bytes) }
        for byte in bytes where byte != 0x0A && byte != 0x0D { buffer.append(byte: byte) }
    }

    private mutating func array(_ items: [WireValue]) {
        raw("[")
        for index in items.indices {
            if index > 0 { separator(",") }
            value(items[index])
        }
        raw("]")
    }

    /// - Parameter written: receives each member, and the range of its value.
    @inline(__always)
    mutating func object(_ pairs: [WirePair], written: (WirePair, Range<Int>) -> Void) {
        raw("{")
        for index in pairs.indices {
            if index > 0 { separator(",") }
            string(keyText(pairs[index].key))
            separator(":")
            let start = buffer.count
            value(pairs[index].value)
            written(pairs[index], start..<buffer.count)
        }
        raw("}")
    }

    /// Python's `json.dumps` refuses tuples and bytes as keys; here they are written as the text they would be as values.
    private func keyText(_ key: WireValue) -> String {
        switch key {
        case .string(let text): text
        case .bytes(let bytes): Base64.encode(bytes)
        default: WireJSON.write(key, style: style, ascii: ascii)
        }
    }

    private mutating func string(_ text: String) { buffer.append(json: text, escapes: ascii ? .pythonASCII : .python) }
}

extension TextBuffer {
    /// Appends a value as compact JSON, with non-ASCII as UTF-8.
    public mutating func append(value: WireValue) {
        var writer = WireJSONWriter(style: .compact, ascii: false, buffer: consume self)
        writer.value(value)
        self = writer.buffer
    }

    /// Appends what `WireJSON.copy` writes.
    public mutating func append(copying value: WireValue) {
        var writer = WireJSONWriter(style: .compact, ascii: false, buffer: consume self)
        writer.copiesSlices = true
        writer.value(value)
        self = writer.buffer
    }
}

/// Formats floats as Python's `repr` does: the shortest digits that round-trip, with an exponent below 1e-4 and from 1e16.
enum PythonFloat {
    /// - Parameter value: Must be finite.
    static func text(_ value: Double) -> String {
        guard value != 0 else { return value.sign == .minus ? "-0.0" : "0.0" }
        // Swift also prints the shortest digits; only its thresholds for using an exponent differ.
        var digits: [UInt8] = []
        var pointAt: Int?
        var exponent = 0
        let written = Array(value.magnitude.description.utf8)
        for (index, byte) in written.enumerated() {
            if byte == UInt8(ascii: ".") {
                pointAt = digits.count
            } else if byte == UInt8(ascii: "e") {
                exponent = Int(String(decoding: written[(index + 1)...], as: UTF8.self)) ?? 0
                break
            } else {
                digits.append(byte)
            }
        }
        // The value is 0.DIGITS × 10^point.
        var point = (pointAt ?? digits.count) + exponent
        let zeros = digits.prefix { $0 == UInt8(ascii: "0") }.count
        digits.removeFirst(zeros)
        point -= zeros
        while digits.count > 1, digits.last == UInt8(ascii: "0") { digits.removeLast() }
        return (value < 0 ? "-" : "") + layOut(String(decoding: digits, as: UTF8.self), point)
    }

    private static func layOut(_ digits: String, _ point: Int) -> String {
        let count = digits.utf8.count
        if point > 16 || point < -3 {
            let exponent = point - 1
            let magnitude = String(exponent.magnitude)
            return String(digits.prefix(1)) + (count > 1 ? "." + digits.dropFirst() : "") + "e" + (exponent < 0 ? "-" : "+")
                + (magnitude.utf8.count < 2 ? "0" : "") + magnitude
        }
        if point <= 0 { return "0." + String(repeating: "0", count: -point) + digits }
        if point >= count { return digits + String(repeating: "0", count: point - count) + ".0" }
        return digits.prefix(point) + "." + digits.dropFirst(point)
    }
}
