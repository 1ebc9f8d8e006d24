import Glibc

/// File metadata that changes when the file is replaced or rewritten; enough to detect that it must be reloaded.
public struct FileStamp: Equatable, Sendable {
    private var device: UInt64
    private var inode: UInt64
    private var seconds: Int
    private var nanoseconds: Int
    private var bytes: Int

    /// Returns nil if the file does not exist or is not accessible; `errno` distinguishes the two.
    public init?(_ path: String) {
        var status = stat()
        guard stat(path, &status) == 0 else { return nil }
        device = UInt64(status.st_dev)
        inode = UInt64(status.st_ino)
        seconds = status.st_mtim.tv_sec
        nanoseconds = status.st_mtim.tv_nsec
        bytes = Int(status.st_size)
    }
}
