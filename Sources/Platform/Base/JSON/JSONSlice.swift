/// A value of an outlined JSON text, read in place. As a sequence, it has the elements of an array or the members of an object.
public struct JSONSlice: Sendable {
    /// `@unchecked Sendable`: it changes only when the work that uses it has returned.
    final class Source: @unchecked Sendable {
        let entries: [JSONOutline.Entry]
        private var base: UnsafePointer<UInt8>?

        init(_ entries: [JSONOutline.Entry], _ text: UnsafeRawBufferPointer) {
            self.entries = entries
            base = text.baseAddress?.assumingMemoryBound(to: UInt8.self)
        }

        var text: UnsafePointer<UInt8> {
            guard let base else { preconditionFailure("a JSON slice has outlived its text") }
            return base
        }

        func end() { base = nil }
    }

    let source: Source
    let index: Int

    private var entry: JSONOutline.Entry { source.entries[index] }

    /// The whole value, of a string with its quotes.
    public var range: Range<Int> { Int(entry.start)..<Int(entry.end) }
    var bytes: UnsafeBufferPointer<UInt8> { UnsafeBufferPointer(start: source.text + Int(entry.start), count: range.count) }

    /// The first byte, which tells the type.
    public var firstByte: UInt8 { source.text[Int(entry.start)] }
    public var isObject: Bool { firstByte == UInt8(ascii: "{") }
    public var isArray: Bool { firstByte == UInt8(ascii: "[") }
    public var isString: Bool { firstByte == UInt8(ascii: "\"") }
    public var isNull: Bool { firstByte == UInt8(ascii: "n") }
    /// Whether there is no value inside it.
    public var isEmpty: Bool { entry.next == index + 1 }

    /// For a string: what is between its quotes, and the size of its text.
    var inside: UnsafeBufferPointer<UInt8> {
        UnsafeBufferPointer(start: source.text + Int(entry.start) + 1, count: range.count - 2)
    }
    var decodedCount: Int { Int(entry.decodedCount) }

    /// Whether it is a string with this text.
    public func isString(_ text: String) -> Bool {
        var text = text
        return isString && text.withUTF8 { decodedCount == $0.count && EncodedText.isEqual(inside, to: $0) }
    }

    /// Only numbers, Booleans and null are converted. All else stays in place.
    public var value: WireValue {
        switch firstByte {
        case UInt8(ascii: "\""): return .encoded(EncodedText(self))
        case UInt8(ascii: "{"), UInt8(ascii: "["): return .slice(self)
        case UInt8(ascii: "t"): return .bool(true)
        case UInt8(ascii: "f"): return .bool(false)
        case UInt8(ascii: "n"): return .null
        default:
            var reader = WireJSONReader(UnsafeRawBufferPointer(bytes), limits: .default)
            return (try? reader.number()) ?? .null
        }
    }

    // MARK: Members

    /// A member's name inside its quotes; nil for any other value.
    public var nameRange: Range<Int>? { entry.nameStart == 0 ? nil : Int(entry.nameStart)..<Int(entry.nameEnd) }

    var name: String { EncodedText.decode(nameBytes(of: entry), count: Int(entry.nameCount)) }

    private func nameBytes(of entry: JSONOutline.Entry) -> UnsafeBufferPointer<UInt8> {
        UnsafeBufferPointer(start: source.text + Int(entry.nameStart), count: Int(entry.nameEnd &- entry.nameStart))
    }

    /// The last member of this name, even if it is null.
    public func member(_ name: String) -> JSONSlice? {
        guard isObject else { return nil }
        var name = name
        return name.withUTF8(indexOfMember).map { JSONSlice(source: source, index: $0) }
    }

    private func indexOfMember(_ name: UnsafeBufferPointer<UInt8>) -> Int? {
        source.entries.withUnsafeBufferPointer { entries in
            var found: Int?
            var at = index &+ 1
            while at < entries[index].next {
                if entries[at].nameCount == name.count, EncodedText.isEqual(nameBytes(of: entries[at]), to: name) {
                    found = at
                }
                at = Int(entries[at].next)
            }
            return found
        }
    }

    /// The last member of this name, unless it is null.
    public subscript(_ name: String) -> JSONSlice? {
        guard let member = member(name), !member.isNull else { return nil }
        return member
    }

    /// Adds up a size over this value and all that are inside it.
    ///
    /// - Parameters:
    ///   - member: gets the size of a member's decoded name.
    ///   - scalar: the size of a number, a Boolean or null.
    @inline(__always)
    public func totalSize(member: (Int) -> Int, string: (EncodedText) -> Int, scalar: Int) -> Int {
        var total = 0
        for at in index..<Int(entry.next) {
            let value = JSONSlice(source: source, index: at)
            if at > index, value.entry.nameStart != 0 { total += member(Int(value.entry.nameCount)) }
            if value.isString {
                total += string(EncodedText(value))
            } else if !value.isObject, !value.isArray {
                total += scalar
            }
        }
        return total
    }
}

extension JSONSlice: Sequence {
    public struct Iterator: IteratorProtocol {
        fileprivate let source: Source
        fileprivate var index: Int
        fileprivate let end: Int

        public mutating func next() -> JSONSlice? {
            guard index < end else { return nil }
            defer { index = Int(source.entries[index].next) }
            return JSONSlice(source: source, index: index)
        }
    }

    public func makeIterator() -> Iterator { Iterator(source: source, index: index + 1, end: Int(entry.next)) }

    /// The exact count, so that an array of them is allocated once.
    public var underestimatedCount: Int {
        let end = Int(entry.next)
        var count = 0
        var at = index + 1
        while at < end {
            at = Int(source.entries[at].next)
            count += 1
        }
        return count
    }
}
