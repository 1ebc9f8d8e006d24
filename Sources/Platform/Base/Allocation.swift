import Glibc

/// Allocates or resizes memory that is released with `free`. The system moves a large block without copying it, so it never exists twice.
public func reallocate(_ memory: UnsafeMutableRawPointer?, to size: Int) -> UnsafeMutableRawPointer {
    guard let resized = realloc(memory, max(size, 1)) else { fatalError("failed to allocate \(size) bytes") }
    return resized
}

/// The capacity for a growing buffer that needs `count` bytes. Large buffers get little to spare.
public func grownCapacity(for count: Int) -> Int { count + (count < 1 << 20 ? count : count / 4) }
