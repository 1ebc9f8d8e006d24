/// The little JSON (RFC 8259) that is taken apart here. What is read was validated before.
enum JSONText {
    /// Strips the quotes from a string. Other values are returned unchanged.
    static func withoutQuotes(_ bytes: UnsafeRawBufferPointer) -> UnsafeRawBufferPointer {
        guard bytes.count >= 2, bytes.first == UInt8(ascii: "\"") else { return bytes }
        return UnsafeRawBufferPointer(rebasing: bytes[1..<bytes.count - 1])
    }

    /// The byte ranges of an array's elements, without surrounding whitespace.
    ///
    /// - Parameter limit: the maximum number of ranges to return. Pass one more than is allowed to detect an excess.
    static func elements(_ array: UnsafeRawBufferPointer, limit: Int) -> [Range<Int>] {
        var found: [Range<Int>] = []
        var depth = 0
        var start = -1
        var end = 0
        var inString = false
        var escaped = false
        func close() {
            if start >= 0, found.count < limit { found.append(start..<end) }
            start = -1
        }
        for (position, byte) in array.enumerated() {
            if inString {
                if escaped {
                    escaped = false
                } else if byte == UInt8(ascii: "\\") {
                    escaped = true
                } else {
                    inString = byte != UInt8(ascii: "\"")
                }
                end = position + 1
                continue
            }
            switch byte {
            case 0x20, 0x09, 0x0a, 0x0d: continue
            case UInt8(ascii: ",") where depth == 1:
                close()
                continue
            case UInt8(ascii: "["), UInt8(ascii: "{"):
                depth += 1
                if depth == 1 { continue }
            case UInt8(ascii: "]"), UInt8(ascii: "}"):
                depth -= 1
                if depth == 0 {
                    close()
                    continue
                }
            case UInt8(ascii: "\""): inString = true
            default: break
            }
            if start < 0 { start = position }
            end = position + 1
        }
        return found
    }
}
