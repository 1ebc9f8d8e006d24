import Glibc

/// The first `bytes` bytes of a file on disk.
public struct FilePart: Sendable, Equatable {
    public var path: String
    public var bytes: Int

    public init(path: String, bytes: Int) {
        self.path = path
        self.bytes = bytes
    }

    /// Reads a byte range.
    ///
    /// - Throws: `.file`, also if the file is shorter than expected.
    public func read(_ range: Range<Int>) throws(StorageError) -> [UInt8] {
        precondition(range.lowerBound >= 0 && range.upperBound <= bytes, "a range outside the part")
        let descriptor = open(path, O_RDONLY | O_CLOEXEC | O_NOFOLLOW)
        guard descriptor >= 0 else { throw .fileOperation("read", path) }
        defer { close(descriptor) }
        return try Self.read(descriptor, range, path)
    }

    /// Copies the bytes to a new file and syncs it.
    public func copy(to path: String) throws(StorageError) {
        let copy = try AppendFile(path)
        var at = 0
        while at < bytes {
            let end = min(at + 1 << 20, bytes)
            try copy.append(try read(at..<end))
            at = end
        }
        try copy.sync()
    }

    /// Reads several byte ranges into separate arrays.
    public func read(_ ranges: [Range<Int>]) throws(StorageError) -> [[UInt8]] {
        let descriptor = open(path, O_RDONLY | O_CLOEXEC | O_NOFOLLOW)
        guard descriptor >= 0 else { throw .fileOperation("read", path) }
        defer { close(descriptor) }
        var chunks: [[UInt8]] = []
        for range in ranges { chunks.append(try Self.read(descriptor, range, path)) }
        return chunks
    }

    private static func read(_ descriptor: Int32, _ range: Range<Int>, _ path: String) throws(StorageError) -> [UInt8] {
        var failure: StorageError?
        let chunk = [UInt8](unsafeUninitializedCapacity: range.count) { buffer, count in
            while count < range.count {
                let bytesRead = pread(
                    descriptor, buffer.baseAddress?.advanced(by: count), range.count - count, off_t(range.lowerBound + count)
                )
                if bytesRead < 0, errno == EINTR { continue }
                guard bytesRead > 0 else {
                    failure =
                        bytesRead < 0
                        ? .fileOperation("read", path)
                        : StorageError(.file, "\(path) is shorter than expected: it was modified")
                    return
                }
                count += bytesRead
            }
        }
        if let failure { throw failure }
        return chunk
    }
}

extension [FilePart] {
    public var bytes: Int { reduce(0) { $0 + $1.bytes } }

    /// Reads a byte range of the concatenated parts.
    public func read(_ range: Range<Int>) throws(StorageError) -> [UInt8] {
        var chunk: [UInt8] = []
        var start = 0
        for part in self {
            let overlap = range.clamped(to: start..<start + part.bytes)
            if !overlap.isEmpty { chunk += try part.read(overlap.lowerBound - start..<overlap.upperBound - start) }
            start += part.bytes
        }
        return chunk
    }
}

/// An append-only file with mode 0600. A partial write is rolled back, so the file always ends with a complete piece. Use it from one thread at a
/// time.
public final class AppendFile {
    let path: String
    private let descriptor: Int32
    /// The file's length.
    public private(set) var bytes: Int
    private var isSynced = true

    /// Opens or creates the file.
    public init(_ path: String) throws(StorageError) {
        descriptor = open(path, O_WRONLY | O_APPEND | O_CREAT | O_NOFOLLOW | O_CLOEXEC, 0o600)
        guard descriptor >= 0 else { throw .fileOperation("write", path) }
        self.path = path
        var status = stat()
        guard fstat(descriptor, &status) == 0 else {
            let error = StorageError.fileOperation("read", path)
            close(descriptor)
            throw error
        }
        bytes = Int(status.st_size)
    }

    deinit { close(descriptor) }

    /// - Throws: `.file`, for example on a full disk. Nothing was appended, and the call can be retried.
    public func append(_ chunk: [UInt8]) throws(StorageError) {
        guard !chunk.isEmpty else { return }
        isSynced = false
        var written = 0
        while written < chunk.count {
            let count = chunk.withUnsafeBytes {
                write(descriptor, $0.baseAddress?.advanced(by: written), $0.count - written)
            }
            if count < 0, errno == EINTR { continue }
            guard count > 0 else {
                let error = StorageError.fileOperation("write", path)
                ftruncate(descriptor, off_t(bytes))
                throw error
            }
            written += count
        }
        bytes += written
    }

    /// Truncates the file to `length`.
    public func cut(to length: Int) {
        guard length < bytes, ftruncate(descriptor, off_t(length)) == 0 else { return }
        bytes = length
    }

    /// Flushes the file to disk.
    ///
    /// - Parameter evenIfClean: sync even without local writes, because another process may have written to the file.
    public func sync(evenIfClean: Bool = false) throws(StorageError) {
        guard !isSynced || evenIfClean else { return }
        guard fdatasync(descriptor) == 0 else { throw .fileOperation("write", path) }
        isSynced = true
    }
}

extension StorageError {
    /// An error for a failed file operation, described by the current `errno`.
    public static func fileOperation(_ verb: String, _ path: String) -> StorageError {
        StorageError(.file, "cannot \(verb) \(path): \(String(cString: strerror(errno)))")
    }
}

/// Lists directories.
public enum DirectoryNames {
    /// The sorted entry names without `.` and `..`; empty if the directory cannot be read.
    public static func all(in path: String) -> [String] {
        guard let folder = opendir(path) else { return [] }
        defer { closedir(folder) }
        var names: [String] = []
        while let entry = readdir(folder) {
            let name = withUnsafePointer(to: &entry.pointee.d_name) {
                $0.withMemoryRebound(to: CChar.self, capacity: 256) { String(cString: $0) }
            }
            if name != ".", name != ".." { names.append(name) }
        }
        return names.sorted()
    }
}
