import Base

/// A sequence of length-prefixed strings: `<decimal>`, a newline, then `<text>`. Lengths count Unicode scalars.
public enum PackedBuffers {
    public static func pack(_ buffers: [String]) -> String {
        buffers.map { "\($0.unicodeScalars.count)\n\($0)" }.joined()
    }

    /// - Throws: `.malformed` for lengths that `pack` would not have written, and for anything missing or left over;
    ///   `.limitExceeded`.
    public static func unpack(_ text: String, limits: ParseLimits = .default) throws(WireError) -> [String] {
        try unpack(Array(text.utf8), limits: limits)
    }

    /// Unpacks UTF-8 bytes.
    public static func unpack(_ bytes: [UInt8], limits: ParseLimits = .default) throws(WireError) -> [String] {
        guard bytes.count <= limits.bytes else {
            throw .limit("packed buffers of \(bytes.count) bytes; at most \(limits.bytes) are read")
        }
        var buffers: [String] = []
        var position = 0
        while position < bytes.count {
            guard buffers.count < limits.buffers else { throw .limit("more than \(limits.buffers) packed buffers") }
            var scalars = try length(bytes, &position)
            let start = position
            while scalars > 0 {
                guard position < bytes.count else { throw .malformed("a packed buffer is shorter than its length says") }
                position += 1
                // Skip continuation bytes.
                while position < bytes.count, bytes[position] & 0xC0 == 0x80 { position += 1 }
                scalars -= 1
            }
            guard let buffer = String(validating: bytes[start..<position], as: UTF8.self) else {
                throw .malformed("a packed buffer is not UTF-8")
            }
            buffers.append(buffer)
        }
        return buffers
    }

    private static func length(_ bytes: [UInt8], _ position: inout Int) throws(WireError) -> Int {
        let start = position
        var length = 0
        while position < bytes.count, (UInt8(ascii: "0")...UInt8(ascii: "9")).contains(bytes[position]), position - start < 9
        {
            length = length * 10 + Int(bytes[position] - UInt8(ascii: "0"))
            position += 1
        }
        guard position > start, position < bytes.count, bytes[position] == UInt8(ascii: "\n"),
            position - start == 1 || bytes[start] != UInt8(ascii: "0")
        else { throw .malformed("a packed buffer without its length at byte \(start)") }
        position += 1
        return length
    }
}
