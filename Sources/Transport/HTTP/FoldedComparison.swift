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
