import Glibc

/// What changes of a file when another stands in its place or it is written again: enough to tell that it is to be read anew.
public struct FileStamp: Equatable, Sendable {
    private var device: UInt64
    private var inode: UInt64
    private var seconds: Int
    private var nanoseconds: Int
    private var bytes: Int

    /// nil: there is no such file, or it may not be looked at; `errno` says which.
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
