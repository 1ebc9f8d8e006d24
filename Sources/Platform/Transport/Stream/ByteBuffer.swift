import Base
import Glibc

/// A growable, noncopyable byte queue: bytes are appended at the back and consumed from the front.
///
/// Memory is allocated on the first write and freed by `release` or when a large buffer empties. Offsets are relative to the start of `readable`
/// and stay valid when the buffer grows.
public struct ByteBuffer: ~Copyable {
    private var base: UnsafeMutableRawPointer?
    private var start = 0
    private var end = 0
    public private(set) var capacity = 0

    /// A buffer with a larger capacity frees its memory when it empties.
    private static let maxRetainedCapacity = 65_536

    public init() {}

    deinit { Glibc.free(base) }

    public var count: Int { @inline(__always) get { end &- start } }
    public var isEmpty: Bool { @inline(__always) get { end == start } }

    /// The buffered bytes; valid until the next mutation.
    public var readable: UnsafeRawBufferPointer {
        @inline(__always) get {
            guard let base else { return UnsafeRawBufferPointer(start: nil, count: 0) }
            return UnsafeRawBufferPointer(start: base + start, count: end &- start)
        }
    }

    /// The buffered bytes, for modification in place.
    var mutableReadable: UnsafeMutableRawBufferPointer {
        guard let base else { return UnsafeMutableRawBufferPointer(start: nil, count: 0) }
        return UnsafeMutableRawBufferPointer(start: base + start, count: end &- start)
    }

    /// Writable space after the last byte, at least `minimum` bytes. Call `commit` to add what was written.
    @inline(__always)
    mutating func room(_ minimum: Int) -> UnsafeMutableRawBufferPointer {
        if capacity &- end < minimum { grow(minimum) }
        return UnsafeMutableRawBufferPointer(start: base.unsafelyUnwrapped + end, count: capacity &- end)
    }

    @inline(__always)
    mutating func commit(_ added: Int) {
        precondition(added >= 0 && added <= capacity &- end, "more bytes committed than there was room for")
        end &+= added
    }

    @inline(__always)
    public mutating func consume(_ taken: Int) {
        precondition(taken >= 0 && taken <= count, "more bytes consumed than there are")
        start &+= taken
        if start == end { empty() }
    }

    mutating func removeLast(_ removed: Int) {
        precondition(removed >= 0 && removed <= count, "more bytes removed than there are")
        end &-= removed
    }

    public mutating func removeAll() {
        empty()
    }

    /// Frees the buffer's memory.
    public mutating func release() {
        guard let held = base else { return }
        Self.free(held, capacity: capacity)
        base = nil
        start = 0
        end = 0
        capacity = 0
    }

    /// Returns an empty buffer's block to the thread's cache. A buffer that has grown keeps its memory, since it will probably need that much
    /// again.
    @inline(__always)
    public mutating func releaseBlock() {
        if isEmpty, capacity <= BlockCache.blockBytes { release() }
    }

    /// Shrinks the allocation to fit, for a buffer that holds its bytes for a long time. Invalidates pointers to them.
    public mutating func shrinkToFit() {
        guard let held = base, count <= capacity / 2 else { return }
        guard !isEmpty else { return release() }
        let smaller = reallocate(nil, to: count)
        memcpy(smaller, held + start, count)
        Self.free(held, capacity: capacity)
        (base, start, end, capacity) = (smaller, 0, count, count)
    }

    private mutating func empty() {
        start = 0
        end = 0
        if capacity > Self.maxRetainedCapacity { release() }
    }

    private static func free(_ memory: UnsafeMutableRawPointer, capacity: Int) {
        if capacity == BlockCache.blockBytes { BlockCache.release(memory) } else { Glibc.free(memory) }
    }

    /// How many bytes can be appended without growing.
    var spareCapacity: Int { capacity &- end }

    /// Makes room for `total` bytes, including those that it holds, and no more. Invalidates pointers to them.
    public mutating func reserveCapacity(_ total: Int) {
        let held = count
        if let base, start > 0 { memmove(base, base + start, held) }
        (start, end) = (0, held)
        guard total > capacity else { return }
        if let block = base, capacity == BlockCache.blockBytes {
            base = memcpy(reallocate(nil, to: total), block, held)
            BlockCache.release(block)
        } else {
            base = base == nil && total == BlockCache.blockBytes ? BlockCache.take() : reallocate(base, to: total)
        }
        capacity = total
    }

    @inline(never)
    private mutating func grow(_ minimum: Int) {
        guard base != nil || minimum > BlockCache.blockBytes else {
            (base, capacity) = (BlockCache.take(), BlockCache.blockBytes)
            return
        }
        let needed = count &+ minimum
        let isWorthMoving = needed <= capacity && start >= count
        reserveCapacity(isWorthMoving ? capacity : max(grownCapacity(for: capacity), needed, BlockCache.blockBytes))
    }

    @inline(__always)
    public mutating func append(_ bytes: UnsafeRawBufferPointer) {
        guard let source = bytes.baseAddress, bytes.count > 0 else { return }
        memcpy(room(bytes.count).baseAddress.unsafelyUnwrapped, source, bytes.count)
        end &+= bytes.count
    }

    @inline(__always)
    public mutating func append(_ text: StaticString) {
        append(UnsafeRawBufferPointer(start: text.utf8Start, count: text.utf8CodeUnitCount))
    }

    public mutating func append(_ bytes: [UInt8]) {
        bytes.withUnsafeBytes { append($0) }
    }

    /// Disfavored, so that a literal is a `StaticString`, which is copied by a few instructions.
    @_disfavoredOverload
    public mutating func append(_ text: String) {
        var text = text
        text.withUTF8 { append(UnsafeRawBufferPointer($0)) }
    }

    public mutating func append(byte: UInt8) {
        room(1).storeBytes(of: byte, as: UInt8.self)
        end &+= 1
    }

    public mutating func append(decimal value: Int) {
        if value < 0 { append(byte: 45) }
        append(value.magnitude, radix: 10)
    }

    public mutating func append(hexadecimal value: Int) {
        append(value.magnitude, radix: 16)
    }

    /// Inlined, so that it divides by a constant.
    @inline(__always)
    private mutating func append(_ value: UInt, radix: UInt) {
        var digits = 1
        var rest = value / radix
        while rest > 0 {
            digits &+= 1
            rest /= radix
        }
        let space = room(digits)
        end &+= digits
        rest = value
        while digits > 0 {
            digits &-= 1
            let digit = UInt8(truncatingIfNeeded: rest % radix)
            space[digits] = digit < 10 ? 48 &+ digit : 87 &+ digit
            rest /= radix
        }
    }
}

/// A per-thread free list of buffer blocks.
///
/// Connections hold memory only while bytes are in transit, so a loop serves thousands of them from a few blocks that stay in the CPU cache. Free
/// blocks form a stack linked through their first bytes, with its top in thread-specific data.
enum BlockCache {
    static let blockBytes = 4096
    /// Maximum number of free blocks of one thread.
    static let limit = 256

    private struct FreeBlock {
        let next: UnsafeMutableRawPointer?
        /// Number of free blocks, this one included.
        let count: Int
    }

    private static let key: pthread_key_t = {
        var key = pthread_key_t()
        let result = pthread_key_create(&key) { top in
            var next = top
            while let block = next {
                next = block.load(as: FreeBlock.self).next
                free(block)
            }
        }
        precondition(result == 0, "no key left for thread-specific data")
        return key
    }()

    /// Number of this thread's free blocks.
    static var count: Int { pthread_getspecific(key)?.load(as: FreeBlock.self).count ?? 0 }

    static func take() -> UnsafeMutableRawPointer {
        guard let top = pthread_getspecific(key) else { return reallocate(nil, to: blockBytes) }
        pthread_setspecific(key, top.load(as: FreeBlock.self).next)
        return top
    }

    static func release(_ block: UnsafeMutableRawPointer) {
        let top = pthread_getspecific(key)
        let count = top?.load(as: FreeBlock.self).count ?? 0
        block.storeBytes(of: FreeBlock(next: top, count: count + 1), as: FreeBlock.self)
        if count == limit || pthread_setspecific(key, block) != 0 { free(block) }
    }
}
