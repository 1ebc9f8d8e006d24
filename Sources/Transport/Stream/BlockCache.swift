import Glibc

/// Blocks of memory that a thread's buffers have released, for the next buffer that needs one.
///
/// Connections hold memory only while bytes are on their way, so a loop serves thousands of them from a few blocks that stay in the
/// processor's cache. The free blocks form a stack through their first bytes, whose top is thread-specific data.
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
                block.deallocate()
            }
        }
        precondition(result == 0, "no key left for thread-specific data")
        return key
    }()

    /// Number of this thread's free blocks.
    static var count: Int { pthread_getspecific(key)?.load(as: FreeBlock.self).count ?? 0 }

    static func take() -> UnsafeMutableRawPointer {
        guard let top = pthread_getspecific(key) else { return .allocate(byteCount: blockBytes, alignment: 16) }
        pthread_setspecific(key, top.load(as: FreeBlock.self).next)
        return top
    }

    static func give(_ block: UnsafeMutableRawPointer) {
        let top = pthread_getspecific(key)
        let count = top?.load(as: FreeBlock.self).count ?? 0
        block.storeBytes(of: FreeBlock(next: top, count: count + 1), as: FreeBlock.self)
        if count == limit || pthread_setspecific(key, block) != 0 { block.deallocate() }
    }
}
