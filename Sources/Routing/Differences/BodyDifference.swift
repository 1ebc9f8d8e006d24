import Base
import Selection
import Trust

/// Says which pieces a body has, without its text.
///
/// The content decides where a piece ends (a gear hash, as in FastCDC: Xia et al. 2016). So a change alters only the pieces around it, even if it
/// shifts all that follows.
struct BodyOutline: Sendable {
    let digest: SHA256Digest
    let size: Int
    /// Where each piece begins, by its hash. A collision is caught by the digest, and costs a round trip.
    let offsets: [UInt64: UInt32]

    struct Piece {
        let range: Range<Int>
        let hash: UInt64
    }

    private static let pieceBytes = 128...2048
    private static let gears: [UInt64] = (1...256).map { AffinityKey.mix($0 &* 0x9e37_79b9_7f4a_7c15) }

    init(_ body: UnsafeRawBufferPointer, _ pieces: [Piece]) {
        (digest, size) = (Digest.sha256(body), body.count)
        offsets = Dictionary(pieces.lazy.map { ($0.hash, UInt32($0.range.lowerBound)) }) { first, _ in first }
    }

    /// Cuts a body into pieces of about 400 bytes.
    static func pieces(of body: UnsafeRawBufferPointer) -> [Piece] {
        var pieces: [Piece] = []
        var start = 0
        gears.withUnsafeBufferPointer { gears in
            while start < body.count {
                let limit = min(start + pieceBytes.upperBound, body.count)
                // The hash depends on the last 64 bytes alone.
                var end = min(start + pieceBytes.lowerBound - 64, limit)
                var rolling: UInt64 = 0
                while end < limit, rolling >> 56 != 0 || end &- start < pieceBytes.lowerBound {
                    rolling = rolling << 1 &+ gears[Int(body[end])]
                    end &+= 1
                }
                let hash = AffinityKey.hash(UnsafeRawBufferPointer(rebasing: body[start..<end]), 0)
                pieces.append(Piece(range: start..<end, hash: hash))
                start = end
            }
        }
        return pieces
    }
}

/// A body as the difference from an earlier one, its base.
///
/// On the wire it is the body's SHA-256 and a list of parts. A part begins with a number: twice its length, plus one if it is copied. Then follow
/// its bytes, or its offset in the base. Numbers have 32 bits, little-endian.
struct BodyDifference {
    private struct Part {
        /// A range of the base if it is copied, otherwise of the body or the difference that holds the new bytes.
        var range: Range<Int>
        let isCopied: Bool
    }

    private var parts: [Part] = []
    /// How much of the body comes from the base. It is never more than the base has, so a small difference cannot unfold to a large body.
    private(set) var copiedBytes = 0
    private var newBytes = 0

    private static let digestBytes = 32
    /// A base of which no more than this is left out is not worth keeping beside the new body.
    private static let negligibleBytes = 4096

    /// The size of the body.
    var size: Int { copiedBytes + newBytes }
    var encodedSize: Int { parts.reduce(Self.digestBytes + newBytes) { $0 + ($1.isCopied ? 8 : 4) } }

    func supersedes(baseOf size: Int) -> Bool { size - copiedBytes <= Self.negligibleBytes }

    private mutating func add(_ range: Range<Int>, isCopied: Bool) {
        if isCopied { copiedBytes += range.count } else { newBytes += range.count }
        guard let last = parts.last, last.isCopied == isCopied, last.range.upperBound == range.lowerBound else {
            return parts.append(Part(range: range, isCopied: isCopied))
        }
        parts[parts.count - 1].range = last.range.lowerBound..<range.upperBound
    }

    // MARK: At the entry node

    init(_ pieces: [BodyOutline.Piece], from base: BodyOutline) {
        for piece in pieces {
            let count = piece.range.count
            if let offset = base.offsets[piece.hash].map(Int.init), max(offset, copiedBytes) + count <= base.size {
                add(offset..<offset + count, isCopied: true)
            } else {
                add(piece.range, isCopied: false)
            }
        }
    }

    func encoded(_ body: UnsafeRawBufferPointer, _ digest: SHA256Digest) -> TextBuffer {
        var text = TextBuffer(capacity: encodedSize)
        digest.bytes.withUnsafeBytes { text.append(bytes: $0) }
        for part in parts {
            text.append(word: part.range.count * 2 + (part.isCopied ? 1 : 0))
            if part.isCopied {
                text.append(word: part.range.lowerBound)
            } else {
                text.append(bytes: UnsafeRawBufferPointer(rebasing: body[part.range]))
            }
        }
        return text
    }

    // MARK: At the serving node

    /// Returns nil unless the difference is complete and stays within its base.
    init?(parsing encoded: UnsafeRawBufferPointer, baseSize: Int) {
        var position = Self.digestBytes
        func word() -> Int? {
            guard encoded.count - position >= 4 else { return nil }
            defer { position += 4 }
            return Int(UInt32(littleEndian: encoded.loadUnaligned(fromByteOffset: position, as: UInt32.self)))
        }
        while position != encoded.count {
            // Only the last piece can be short, so honest differences have few parts.
            guard let head = word(), case let count = head / 2, parts.count <= size / 64 else { return nil }
            if head % 2 == 1 {
                guard let offset = word(), max(offset, copiedBytes) + count <= baseSize else { return nil }
                add(offset..<offset + count, isCopied: true)
            } else {
                guard count <= encoded.count - position else { return nil }
                add(position..<position + count, isCopied: false)
                position += count
            }
        }
    }

    /// Returns nil if the result does not have the digest that the difference names.
    func rebuild(_ encoded: UnsafeRawBufferPointer, on base: [UInt8]) -> (body: [UInt8], digest: SHA256Digest)? {
        var body: [UInt8] = []
        body.reserveCapacity(size)
        base.withUnsafeBytes { base in
            for part in parts { body += UnsafeRawBufferPointer(rebasing: (part.isCopied ? base : encoded)[part.range]) }
        }
        let digest = body.withUnsafeBytes { Digest.sha256($0) }
        return encoded.starts(with: digest.bytes) ? (body, digest) : nil
    }
}

extension TextBuffer {
    fileprivate mutating func append(word: Int) { withUnsafeBytes(of: UInt32(word).littleEndian) { append(bytes: $0) } }
}
