/// The bytes at which a scan of a response stops. Each set includes the control characters.
enum ByteStops {
    case lineEnd
    /// Quotes and backslashes.
    case stringEnd
    /// Quotes, brackets and braces.
    case structure

    @inline(__always)
    private func contain(_ byte: UInt8) -> Bool {
        switch self {
        case .lineEnd: byte < 0x20
        case .stringEnd: byte < 0x20 || byte == 0x22 || byte == 0x5C
        // Bit 5 is all that tells brackets from braces.
        case .structure: byte < 0x20 || byte == 0x22 || byte | 0x20 == 0x7B || byte | 0x20 == 0x7D
        }
    }

    /// Tests sixteen bytes at once. Written so that the compiler uses vector instructions: `scripts/bench budgets` shows if it does not.
    @inline(__always)
    private func mask(_ pointer: UnsafePointer<UInt8>) -> SIMD2<UInt64> {
        typealias Bytes = SIMD16<Int8>
        let bytes = UnsafeRawPointer(pointer).loadUnaligned(as: Bytes.self)
        let controls = (bytes & Bytes(repeating: -0x20)) .== Bytes.zero
        let quotes = bytes .== Bytes(repeating: 0x22)
        let folded = bytes | Bytes(repeating: 0x20)
        let found =
            switch self {
            case .lineEnd: controls
            case .stringEnd: controls .| quotes .| (bytes .== Bytes(repeating: 0x5C))
            case .structure: controls .| quotes .| (folded .== Bytes(repeating: 0x7B)) .| (folded .== Bytes(repeating: 0x7D))
            }
        return unsafeBitCast(found, to: SIMD2<UInt64>.self)
    }

    /// The offset of the first stop among sixteen bytes.
    @inline(__always)
    func first(in pointer: UnsafePointer<UInt8>) -> Int? {
        let found = mask(pointer)
        let low = UInt64(littleEndian: found.x)
        if low != 0 { return low.trailingZeroBitCount &>> 3 }
        let high = UInt64(littleEndian: found.y)
        return high != 0 ? 8 &+ high.trailingZeroBitCount &>> 3 : nil
    }

    /// The offset of the first stop, or `end`.
    @inline(__always)
    func find(in bytes: UnsafePointer<UInt8>, from start: Int, to end: Int) -> Int {
        var at = start
        while at &+ 16 <= end {
            if let offset = first(in: bytes + at) { return at &+ offset }
            at &+= 16
        }
        while at < end, !contain(bytes[at]) { at &+= 1 }
        return at
    }
}
