import CLinux
import Glibc

/// Makes the process's size follow what `MemoryBudget` counts. Call it before any thread starts.
public func configureAllocator() {
    // By default, glibc serves blocks of up to 32 MiB from heaps that seldom shrink.
    mallopt(M_MMAP_THRESHOLD, 1 << 20)
    mallopt(M_TRIM_THRESHOLD, 4 << 20)
    // A heap for each thread takes 64 MiB of address space, which `ulimit -v` counts.
    var addressSpace = rlimit()
    if getrlimit(__rlimit_resource_t(RLIMIT_AS.rawValue), &addressSpace) == 0, addressSpace.rlim_cur != .max {
        mallopt(M_ARENA_MAX, 1)
    }
}
