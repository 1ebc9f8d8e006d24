@testable import Gossip

/// Part of an input. The reference readers work on bytes, because Swift's strings join CRLF and combining marks into one character.
typealias Bytes = ArraySlice<UInt8>

extension [UInt8] {
    /// Pieces of random sizes. The content is the seed, so that a failure can be repeated from the input alone.
    func pieces(ofBytes sizes: ClosedRange<Int>) -> [Bytes] {
        var random = SeededGenerator(seed: reduce(0) { $0 &* 31 &+ UInt64($1) })
        var pieces: [Bytes] = []
        var rest = self[...]
        while !rest.isEmpty {
            let piece = rest.prefix(Int.random(in: sizes, using: &random))
            pieces.append(piece)
            rest = rest.dropFirst(piece.count)
        }
        return pieces
    }
}

extension RandomAccessCollection<UInt8> where Index == Int {
    /// Passes a copy in an allocation of exactly its size, so that AddressSanitizer sees a read past either end.
    func withExactCopy<Result>(_ body: (UnsafeRawBufferPointer) throws -> Result) rethrows -> Result {
        let copy = UnsafeMutableBufferPointer<UInt8>.allocate(capacity: count)
        defer { copy.deallocate() }
        _ = copy.initialize(fromContentsOf: self)
        return try body(UnsafeRawBufferPointer(copy))
    }

    var string: String { String(decoding: self, as: UTF8.self) }

    func equals(_ text: String) -> Bool { elementsEqual(text.utf8) }

    func includes(_ text: String) -> Bool { Bytes(self).cut(at: text) != nil }
}

extension Bytes {
    /// What stands before and after the first separator; nil if there is none.
    func cut(at separator: String) -> (before: Bytes, after: Bytes)? {
        let separator = Array(separator.utf8)
        let start = indices.first { self[$0] == separator.first && self[$0...].starts(with: separator) }
        return start.map { (self[..<$0], self[($0 + separator.count)...]) }
    }

    func components(separatedBy separator: String) -> [Bytes] {
        var components: [Bytes] = []
        var rest = self
        while let (before, after) = rest.cut(at: separator) {
            components.append(before)
            rest = after
        }
        return components + [rest]
    }

    /// What follows a prefix; nil if the bytes begin otherwise.
    func after(_ prefix: String) -> Bytes? { starts(with: prefix.utf8) ? dropFirst(prefix.utf8.count) : nil }

    /// Without the spaces and tabs at both ends.
    var trimmed: Bytes {
        var rest = drop { $0.isOne(of: " \t") }
        while rest.last?.isOne(of: " \t") == true { rest.removeLast() }
        return rest
    }

    var lowercased: Bytes { Bytes(map { (65...90).contains($0) ? $0 + 32 : $0 }) }

    /// RFC 9110 §5.6.2.
    var isToken: Bool { !isEmpty && allSatisfy { $0.isAlphanumeric || $0.isOne(of: "!#$%&'*+-.^_`|~") } }

    /// RFC 9110 §5.5.
    var isFieldValue: Bool { allSatisfy { $0 == 9 || $0 >= 32 && $0 != 127 } }

    /// The value of a number without a sign.
    func number(radix: Int = 10, maxDigits: Int) -> Int? {
        count <= maxDigits && allSatisfy(\.isAlphanumeric) ? Int(string, radix: radix) : nil
    }
}

extension UInt8 {
    func isOne(of characters: StaticString) -> Bool { characters.withUTF8Buffer { $0.contains(self) } }

    var isAlphanumeric: Bool { (48...57).contains(self) || (65...90).contains(self) || (97...122).contains(self) }
}
