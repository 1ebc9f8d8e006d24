import Base
import COpenSSL
import Glibc

/// Files that only their owner may read: keys, tokens, state.
public enum SecretFile {
    /// Maximum size of a file that is read.
    public static let maximumBytes = 1 << 20

    /// Reads a file that only its owner can access.
    ///
    /// - Throws: `.exposedFile` if group or others have any permission; `.file` if it is missing or not a regular file; `.limitExceeded` above 1
    ///   MiB.
    public static func read(_ path: String) throws(TrustError) -> [UInt8] {
        let file = try OpenFile(reading: path)
        try refuseExposed(path, try file.regularFileMode())
        return try file.read(maximumBytes: maximumBytes)
    }

    /// Like `read`, for a file that a person may have written.
    ///
    /// - Throws: also `.file` if it is not text.
    public static func readText(_ path: String) throws(TrustError) -> String {
        try TextDecoder.text(of: try read(path), from: path)
    }

    /// Like `read`, but the file must also belong to the current user, since another owner could read it or choose its content.
    ///
    /// - Throws: also `.exposedFile` if it belongs to another user.
    public static func readOwnedByCurrentUser(_ path: String) throws(TrustError) -> [UInt8] {
        let file = try OpenFile(reading: path)
        let (mode, owner) = (try file.regularFileMode(), try file.owner())
        guard owner == geteuid() else {
            throw TrustError(.exposedFile, "\(path) belongs to user \(owner), not to you (\(geteuid())); it is not read")
        }
        try refuseExposed(path, mode)
        return try file.read(maximumBytes: maximumBytes)
    }

    private static func refuseExposed(_ path: String, _ mode: mode_t) throws(TrustError) {
        guard mode & 0o077 == 0 else {
            throw TrustError(
                .exposedFile,
                "\(path) is accessible by others (mode 0\(String(mode, radix: 8))); run: chmod 600 \(path)")
        }
    }

    /// Writes a file atomically with mode 0600.
    ///
    /// - Throws: `.file`.
    public static func write(_ path: String, _ bytes: [UInt8]) throws(TrustError) {
        try OpenFile.replace(path, with: bytes, mode: 0o600)
    }

    /// Creates a directory and its parents with mode 0700. An existing directory is left unchanged.
    ///
    /// - Throws: `.exposedFile` if others can write to it and could therefore replace its contents; `.file`.
    public static func makeDirectory(_ path: String) throws(TrustError) {
        var status = stat()
        if stat(path, &status) != 0 {
            guard errno == ENOENT else { throw OpenFile.failure("use", path, errno) }
            let parent = OpenFile.directory(of: path)
            if parent != path, access(parent, F_OK) != 0 { try makeDirectory(parent) }
            // If another process created it meanwhile, it is checked below like any existing directory.
            guard mkdir(path, 0o700) == 0 || errno == EEXIST else { throw OpenFile.failure("make", path, errno) }
            guard stat(path, &status) == 0 else { throw OpenFile.failure("use", path, errno) }
        }
        guard status.st_mode & S_IFMT == S_IFDIR else { throw TrustError(.file, "\(path) is not a directory") }
        guard status.st_mode & 0o022 == 0 else {
            throw TrustError(
                .exposedFile,
                "others may write to \(path), where keys are kept; run: chmod go-w \(path)")
        }
    }
}

/// Files that anybody may read and only their owner may write: certificates.
public enum PublicFile {
    /// - Throws: `.file`, or `.limitExceeded` above `maximumBytes` (1 MiB by default).
    public static func read(
        _ path: String, maximumBytes: Int = SecretFile.maximumBytes
    ) throws(TrustError) -> [UInt8] {
        let file = try OpenFile(reading: path)
        _ = try file.regularFileMode()
        return try file.read(maximumBytes: maximumBytes)
    }

    /// Like `read`, for a file that a person may have written.
    ///
    /// - Throws: also `.file` if it is not text.
    public static func readText(_ path: String, maximumBytes: Int = SecretFile.maximumBytes) throws(TrustError) -> String {
        try TextDecoder.text(of: try read(path, maximumBytes: maximumBytes), from: path)
    }

    /// As `SecretFile.write`, with mode 0644.
    public static func write(_ path: String, _ bytes: [UInt8]) throws(TrustError) {
        try OpenFile.replace(path, with: bytes, mode: 0o644)
    }
}

extension TextDecoder {
    /// - Parameter source: names the file in an error.
    public static func text(of bytes: [UInt8], from source: String) throws(TrustError) -> String {
        do { return try text(of: bytes) } catch { throw TrustError(.file, "\(source): \(error)") }
    }
}

/// An open file, closed on deinit.
struct OpenFile: ~Copyable {
    private let descriptor: Int32
    private let path: String

    /// Opens without blocking, so that a FIFO at the path is rejected instead of read.
    init(reading path: String) throws(TrustError) {
        let opened = open(path, O_RDONLY | O_CLOEXEC | O_NONBLOCK | O_NOCTTY)
        guard opened >= 0 else { throw Self.failure("read", path, errno) }
        descriptor = opened
        self.path = path
    }

    private init(creating path: String) throws(TrustError) {
        let opened = open(path, O_WRONLY | O_CREAT | O_EXCL | O_NOFOLLOW | O_CLOEXEC, 0o600)
        guard opened >= 0 else { throw Self.failure("write", path, errno) }
        descriptor = opened
        self.path = path
    }

    deinit { close(descriptor) }

    /// The permission bits. They come from the open descriptor, so the file cannot be swapped after the check.
    func regularFileMode() throws(TrustError) -> mode_t {
        var status = stat()
        guard fstat(descriptor, &status) == 0 else { throw Self.failure("read", path, errno) }
        guard status.st_mode & S_IFMT == S_IFREG else { throw TrustError(.file, "\(path) is not a regular file") }
        return status.st_mode & 0o7777
    }

    /// The user that the file belongs to.
    func owner() throws(TrustError) -> uid_t {
        var status = stat()
        guard fstat(descriptor, &status) == 0 else { throw Self.failure("read", path, errno) }
        return status.st_uid
    }

    func read(maximumBytes: Int) throws(TrustError) -> [UInt8] {
        var bytes: [UInt8] = []
        var chunk = [UInt8](repeating: 0, count: 16 << 10)
        while true {
            let count = Glibc.read(descriptor, &chunk, chunk.count)
            if count == 0 { return bytes }
            guard count > 0 else {
                if errno == EINTR { continue }
                throw Self.failure("read", path, errno)
            }
            guard bytes.count + count <= maximumBytes else {
                throw TrustError(.limitExceeded, "\(path) is larger than \(maximumBytes) bytes")
            }
            bytes += chunk[..<count]
        }
    }

    /// Reads the whole file in chunks.
    func forEachChunk(_ body: (UnsafeRawBufferPointer) -> Void) throws(TrustError) {
        var chunk = [UInt8](repeating: 0, count: 256 << 10)
        while true {
            let count = Glibc.read(descriptor, &chunk, chunk.count)
            if count == 0 { return }
            if count > 0 {
                chunk.withUnsafeBytes { body(UnsafeRawBufferPointer(rebasing: $0[..<count])) }
            } else if errno != EINTR {
                throw Self.failure("read", path, errno)
            }
        }
    }

    /// Replaces a file atomically: writes a temporary file, syncs it and renames it.
    static func replace(_ path: String, with bytes: [UInt8], mode: mode_t) throws(TrustError) {
        let temporaryPath = "\(path).\(Digest.hex(Random.bytes(6))).tmp"
        do throws(TrustError) {
            let file = try OpenFile(creating: temporaryPath)
            try file.write(bytes, mode: mode)
        } catch {
            unlink(temporaryPath)
            throw error
        }
        guard rename(temporaryPath, path) == 0 else {
            let reason = errno
            unlink(temporaryPath)
            throw failure("write", path, reason)
        }
        syncDirectory(of: path)
    }

    /// Syncs a file's directory, so that a rename survives a power failure. Not every file system supports this.
    static func syncDirectory(of path: String) {
        let folder = open(directory(of: path), O_RDONLY | O_DIRECTORY | O_CLOEXEC)
        if folder >= 0 {
            fsync(folder)
            close(folder)
        }
    }

    private func write(_ bytes: [UInt8], mode: mode_t) throws(TrustError) {
        var written = 0
        while written < bytes.count {
            let count = bytes.withUnsafeBytes {
                Glibc.write(descriptor, $0.baseAddress?.advanced(by: written), $0.count - written)
            }
            if count < 0 {
                if errno == EINTR { continue }
                throw Self.failure("write", path, errno)
            }
            written += count
        }
        // Set the mode regardless of the umask.
        guard fchmod(descriptor, mode) == 0, fsync(descriptor) == 0 else { throw Self.failure("write", path, errno) }
    }

    static func directory(of path: String) -> String {
        let parts = path.split(separator: "/", omittingEmptySubsequences: true)
        let parent = parts.dropLast().joined(separator: "/")
        return path.hasPrefix("/") ? "/" + parent : (parent.isEmpty ? "." : parent)
    }

    static func failure(_ verb: String, _ path: String, _ reason: Int32) -> TrustError {
        TrustError(.file, "cannot \(verb) \(path): \(String(cString: strerror(reason)))")
    }
}

extension Digest {
    /// The SHA-256 of a regular file of any size.
    ///
    /// - Throws: `.file`.
    public static func sha256(file path: String) throws(TrustError) -> SHA256Digest {
        let file = try OpenFile(reading: path)
        _ = try file.regularFileMode()
        guard let context = EVP_MD_CTX_new() else { throw TrustError(.library, "no memory for a digest") }
        defer { EVP_MD_CTX_free(context) }
        var succeeded = EVP_DigestInit_ex(context, EVP_sha256(), nil) == 1
        try file.forEachChunk { succeeded = EVP_DigestUpdate(context, $0.baseAddress, $0.count) == 1 && succeeded }
        var bytes = [UInt8](repeating: 0, count: byteCount)
        succeeded = EVP_DigestFinal_ex(context, &bytes, nil) == 1 && succeeded
        guard succeeded, let digest = SHA256Digest(hex: hex(bytes)) else {
            throw TrustError(.library, "OpenSSL cannot compute the SHA-256 of \(path)")
        }
        return digest
    }
}
