/// Byte classification shared by the parsers in this folder.
enum ByteClass {
    private static let tokenLow: UInt64 = 0x03FF_6CFA_0000_0000
    private static let tokenHigh: UInt64 = 0x57FF_FFFF_C7FF_FFFE

    /// `tchar` of RFC 9110 §5.6.2.
    @inline(__always)
    static func isToken(_ byte: UInt8) -> Bool {
        guard byte < 128 else { return false }
        return ((byte < 64 ? tokenLow : tokenHigh) &>> UInt64(byte & 63)) & 1 != 0
    }

    /// Whether a byte is forbidden in a header value: controls other than tab (RFC 9110 §5.5). Bytes from 0x80 are allowed.
    @inline(__always)
    static func isForbiddenInValue(_ byte: UInt8) -> Bool { byte < 32 && byte != 9 || byte == 127 }

    @inline(__always)
    static func isDigit(_ byte: UInt8) -> Bool { byte &- 48 < 10 }

    @inline(__always)
    static func hexDigit(_ byte: UInt8) -> UInt8? {
        switch byte {
        case 48...57: byte &- 48
        case 97...102: byte &- 87
        case 65...70: byte &- 55
        default: nil
        }
    }
}

/// SWAR helpers that test eight bytes at a time in one 64-bit word.
enum EightBytes {
    static let ones: UInt64 = 0x0101_0101_0101_0101
    static let highs: UInt64 = 0x8080_8080_8080_8080

    @inline(__always)
    static func load(_ pointer: UnsafePointer<UInt8>) -> UInt64 {
        UInt64(littleEndian: UnsafeRawPointer(pointer).loadUnaligned(as: UInt64.self))
    }

    /// The high bit of each byte equal to `byte`. Bytes above the first one found may be marked wrongly.
    @inline(__always)
    static func equal(_ word: UInt64, _ byte: UInt8) -> UInt64 {
        let difference = word ^ (ones &* UInt64(byte))
        return (difference &- ones) & ~difference & highs
    }

    /// The high bit of each byte equal to `byte`, exact in every byte: for searches from the end.
    @inline(__always)
    static func exactlyEqual(_ word: UInt64, _ byte: UInt8) -> UInt64 {
        let difference = word ^ (ones &* UInt64(byte))
        return ~(((difference & ~highs) &+ ~highs) | difference) & highs
    }

    /// The high bit of each byte below 0x20. Bytes above the first one found may be marked wrongly.
    @inline(__always)
    static func controls(_ word: UInt64) -> UInt64 { (word &- (ones &* 0x20)) & ~word & highs }

    /// Whether one of the bytes is a control: below 0x20, or 0x7F.
    @inline(__always)
    static func anyControl(_ bytes: UnsafeRawBufferPointer) -> Bool {
        guard let base = bytes.baseAddress?.assumingMemoryBound(to: UInt8.self) else { return false }
        var at = 0
        while at &+ 8 <= bytes.count {
            let word = load(base + at)
            if controls(word) | equal(word, 0x7F) != 0 { return true }
            at &+= 8
        }
        if at > 0 {
            // The last word overlaps the one before it.
            let word = load(base + (bytes.count &- 8))
            return controls(word) | equal(word, 0x7F) != 0
        }
        while at < bytes.count {
            if base[at] < 0x20 || base[at] == 0x7F { return true }
            at &+= 1
        }
        return false
    }

    /// The high bit of each byte that is neither an ASCII letter nor a hyphen; exact in every byte.
    @inline(__always)
    static func notLetterOrHyphen(_ word: UInt64) -> UInt64 {
        let lowered = (word | ones &* 0x20) & ~highs
        let letters = (lowered &+ ones &* (0x80 - 0x61)) & ~(lowered &+ ones &* (0x7F - 0x7A))
        let hyphens = ~(((word ^ ones &* 0x2D) & ~highs) &+ ones &* 0x7F)
        return ~(letters | hyphens) & highs | word & highs
    }
}

/// Sixteen bytes in one vector register.
enum SixteenBytes {
    /// The number of leading bytes that are plain ASCII in a JSON string, up to the first quote, backslash, control or byte from 0x80.
    @inline(__always)
    static func countPlainText(_ pointer: UnsafePointer<UInt8>) -> Int {
        typealias Bytes = SIMD16<Int8>
        let bytes = UnsafeRawPointer(pointer).loadUnaligned(as: Bytes.self)
        // Bytes from 0x80 are negative.
        let stops =
            (bytes .== Bytes(repeating: 0x22)) .| (bytes .== Bytes(repeating: 0x5C)) .| (bytes .< Bytes(repeating: 0x20))
        let words = unsafeBitCast(stops, to: SIMD2<UInt64>.self)
        let (low, high) = (UInt64(littleEndian: words.x), UInt64(littleEndian: words.y))
        if low | high == 0 { return 16 }
        return low != 0 ? low.trailingZeroBitCount &>> 3 : 8 &+ high.trailingZeroBitCount &>> 3
    }
}

/// Compares `count` bytes with a lowercase word, ignoring case. The bytes must contain no controls (header names and values are validated
/// earlier). Setting bit 5 then maps only capital letters onto the letters, digits, hyphens, colons and slashes that the words consist of.
@inline(__always)
func equalsIgnoringCase(_ pointer: UnsafePointer<UInt8>, _ count: Int, _ lowercased: StaticString) -> Bool {
    guard count == lowercased.utf8CodeUnitCount else { return false }
    let expected = lowercased.utf8Start
    if count >= 8 {
        // Whole words, the last of which may overlap the one before it.
        var at = 0
        while true {
            if EightBytes.load(pointer + at) | EightBytes.ones &* 0x20 != EightBytes.load(expected + at) { return false }
            if at == count &- 8 { return true }
            at = min(at &+ 8, count &- 8)
        }
    }
    for at in 0..<count where pointer[at] | 0x20 != expected[at] { return false }
    return true
}

/// Compares bytes with a lowercase string, ignoring ASCII case.
@inlinable
public func equalsFolded(_ bytes: UnsafeRawBufferPointer, _ lowercased: StaticString) -> Bool {
    bytes.count == lowercased.utf8CodeUnitCount && beginsFolded(bytes, lowercased)
}

/// Whether the bytes start with a lowercase string, ignoring ASCII case.
@inlinable
public func beginsFolded(_ bytes: UnsafeRawBufferPointer, _ lowercased: StaticString) -> Bool {
    guard bytes.count >= lowercased.utf8CodeUnitCount else { return false }
    for index in 0..<lowercased.utf8CodeUnitCount {
        let byte = bytes[index]
        let folded = byte >= 65 && byte <= 90 ? byte | 0x20 : byte
        if folded != lowercased.utf8Start[index] { return false }
    }
    return true
}
