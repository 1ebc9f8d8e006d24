/// Skips the ordinary part of a JSON string: ASCII, and the escapes `\n`, `\t`, `\r` and `\"`. Source code has one of them every few dozen bytes,
/// and stopping at each costs more than all the rest.
public struct StringRun {
    /// The offset of the first byte that was not skipped. It is never inside an escape.
    public private(set) var end: Int
    /// How many escapes were skipped.
    public private(set) var escapes = 0

    private typealias Bytes = SIMD16<Int8>
    private static var backslash: UInt8 { UInt8(ascii: "\\") }

    /// - Parameters:
    ///   - start: an offset inside a string, but not inside an escape.
    ///   - limit: the end of the memory. The run stops short of it.
    public init(_ bytes: UnsafePointer<UInt8>, from start: Int, limit: Int) {
        end = start
        guard start < limit, bytes[start] != UInt8(ascii: "\"") else { return }
        var at = start
        var count = 0
        while at &+ Bytes.scalarCount < limit {
            let (stops, backslashes) = Self.classify(bytes + at)
            guard stops != 0 else {
                count &+= Self.count(backslashes)
                at &+= Bytes.scalarCount
                continue
            }
            count &+= Self.count(backslashes & ~stops & (stops &- 1))
            at &+= stops.trailingZeroBitCount &>> 3
            // An ordinary byte is a stop only because the closing quote follows it.
            let isOrdinary = Int8(bitPattern: bytes[at]) >= 0x20 && bytes[at] != Self.backslash
            end = isOrdinary ? at &+ 1 : at
            escapes = count
            return
        }
        // Every backslash that was skipped begins an escape.
        end = at > start && bytes[at &- 1] == Self.backslash ? at &+ 1 : at
        escapes = count
    }

    /// Tests sixteen bytes at once, each together with the byte after it. In the results, each byte is all ones or all zeros.
    @inline(__always)
    private static func classify(_ pointer: UnsafePointer<UInt8>) -> (stops: UInt128, backslashes: UInt128) {
        func all(_ character: Unicode.Scalar) -> Bytes { Bytes(repeating: Int8(character.value)) }
        let bytes = UnsafeRawPointer(pointer).loadUnaligned(as: Bytes.self)
        let following = UnsafeRawPointer(pointer + 1).loadUnaligned(as: Bytes.self)
        let backslashes = bytes .== all("\\")
        let beforeQuote = following .== all("\"")
        let beforeLetter = (following .== all("n")) .| (following .== all("t")) .| (following .== all("r"))
        // Bytes from 0x80 are negative.
        let unusual = bytes .< all(" ")
        // This is a quote without a backslash, or a backslash with neither a quote nor one of the letters.
        let stops = unusual .| (beforeQuote .^ (backslashes .& .!beforeLetter))
        return (
            UInt128(littleEndian: unsafeBitCast(stops, to: UInt128.self)),
            UInt128(littleEndian: unsafeBitCast(backslashes, to: UInt128.self))
        )
    }

    /// How many bytes of a mask are set.
    @inline(__always)
    private static func count(_ mask: UInt128) -> Int {
        let ones: UInt64 = 0x0101_0101_0101_0101
        let sums = (UInt64(truncatingIfNeeded: mask) & ones) &+ (UInt64(truncatingIfNeeded: mask &>> 64) & ones)
        return Int(truncatingIfNeeded: (sums &* ones) &>> 56)
    }
}
