import Base
import FoundationEssentials
import Glibc
import OperatingSystem
import Storage
import Trust

/// Stores uploaded files, each in its own directory, and indexes batch result files, which stay in their batch's directory. The index is rebuilt
/// from disk at startup. Runs on the storage thread.
package actor FileStore {
    nonisolated let thread: StorageThread
    package nonisolated var unownedExecutor: UnownedSerialExecutor { thread.asUnownedSerialExecutor() }
    let directory: String
    nonisolated let limits: Limits
    var entries: [String: Entry] = [:]
    var uploads: [String: Upload] = [:]
    /// Bytes used by each user, including uploads in progress, keyed by subject.
    var usedBytes: [String: Int] = [:]

    package struct Limits: Sendable, Equatable {
        /// Maximum size of one file, in bytes.
        package var fileBytes: Int
        /// Maximum total size and number of one user's files.
        var bytesPerUser: Int
        var countPerUser: Int
    }

    struct Entry {
        let file: StoredFile
        let parts: [FilePart]
        /// The file's own directory; nil for a batch result.
        let folder: String?
    }

    struct Upload {
        let file: AppendFile
        /// The subject whose file limit this upload counts toward; nil if it is not counted.
        let countedSubject: String?
    }

    static let metadataFileName = "about.json"
    static let contentName = "content"
    static let partialSuffix = ".part"
    private static let maxMetadataBytes = 65_536

    /// - Throws: if the directory is unusable.
    init(directory: String, thread: StorageThread, limits: Limits) throws(StorageError) {
        try withStorageError { try SecretFile.makeDirectory(directory) }
        self.directory = directory
        self.thread = thread
        self.limits = limits
        // Interrupted uploads cannot be resumed.
        for name in DirectoryNames.all(in: directory) where name.hasSuffix(Self.partialSuffix) {
            removeTree("\(directory)/\(name)")
        }
        for name in DirectoryNames.all(in: directory) {
            guard let entry = Self.entry("\(directory)/\(name)", name) else { continue }
            entries[name] = entry
            usedBytes[entry.file.owner.subject, default: 0] += entry.file.bytes
        }
    }

    private static func entry(_ folder: String, _ name: String) -> Entry? {
        guard let bytes = try? PublicFile.read("\(folder)/\(metadataFileName)", maximumBytes: maxMetadataBytes),
            let file = JSONCoding.decode(StoredFile.self, bytes), file.id == name
        else { return nil }
        return Entry(file: file, parts: [FilePart(path: "\(folder)/\(contentName)", bytes: file.bytes)], folder: folder)
    }

    /// Indexes files that were transferred from another node.
    func indexTransferredFiles() {
        for name in DirectoryNames.all(in: directory) where entries[name] == nil && !name.hasSuffix(Self.partialSuffix) {
            guard let entry = Self.entry("\(directory)/\(name)", name) else { continue }
            entries[name] = entry
            usedBytes[entry.file.owner.subject, default: 0] += entry.file.bytes
        }
    }

    // MARK: Lookup

    /// Finds an unexpired file. The caller must check ownership.
    func find(_ id: String, now: UInt64) -> StoredFile? {
        entries[id].flatMap { $0.file.isExpired(now: now) ? nil : $0.file }
    }

    /// The unexpired files that satisfy `isIncluded`, oldest first.
    func list(now: UInt64, where isIncluded: @Sendable (StoredFile) -> Bool) -> [StoredFile] {
        entries.values.map(\.file).filter {
            !$0.isExpired(now: now) && $0.purpose != StoredFile.copyPurpose && isIncluded($0)
        }
        .sorted { ($0.createdAt, $0.id) < ($1.createdAt, $1.id) }
    }

    /// Reads a byte range of a file, clamped to its length.
    func read(_ id: String, _ range: Range<Int>) throws(StorageError) -> [UInt8] {
        guard let entry = entries[id] else { throw StorageError(.file, "\(id) is gone") }
        return try entry.parts.read(range.clamped(to: 0..<entry.file.bytes))
    }

    /// The location of an uploaded file.
    func part(of id: String) -> FilePart? { entries[id]?.parts.first }

    // MARK: Deletion

    /// - Returns: false if the file does not exist.
    @discardableResult
    func delete(_ id: String) -> Bool {
        guard let entry = entries.removeValue(forKey: id) else { return false }
        for part in entry.parts { unlink(part.path) }
        if let folder = entry.folder { removeTree(folder) }
        release(entry.file.bytes, of: entry.file.owner)
        return true
    }

    /// Deletes expired files.
    ///
    /// - Parameter now: seconds since 1970.
    func expire(now: UInt64) {
        for (id, entry) in entries where entry.file.isExpired(now: now) { delete(id) }
    }

    /// Deletes all files of the user with the given subject or name.
    package func purge(user: String) -> Int {
        let ids = entries.values.map(\.file).filter { $0.owner.matches(user) }.map(\.id)
        for id in ids { delete(id) }
        return ids.count
    }

    // MARK: Batch results

    /// Adds a batch result file to the index.
    func add(_ file: StoredFile, _ parts: [FilePart]) {
        guard entries[file.id] == nil else { return }
        entries[file.id] = Entry(file: file, parts: parts, folder: nil)
        usedBytes[file.owner.subject, default: 0] += file.bytes
    }

    func release(_ bytes: Int, of owner: ResourceOwner) {
        let remaining = (usedBytes[owner.subject] ?? 0) - bytes
        usedBytes[owner.subject] = remaining > 0 ? remaining : nil
    }
}

extension ResourceOwner {
    /// Whether `user` is this owner's subject or user name, or the account of its end user.
    func matches(_ user: String) -> Bool {
        subject == user || [username, endUserAccount].contains { $0?.lowercased() == user.lowercased() }
    }
}

/// The upload life cycle: begin, append, then finish or abort.
extension FileStore {
    /// - Parameter isCopy: whether the file is a temporary copy that does not count toward the user's file limit.
    /// - Throws: `.limit` if the user has reached the file limit, counting uploads in progress; `.file`.
    func begin(_ id: String, of owner: ResourceOwner, isCopy: Bool = false) throws(StorageError) {
        let count =
            entries.values.count { $0.file.owner.subject == owner.subject && $0.file.purpose != StoredFile.copyPurpose }
            + uploads.values.count { $0.countedSubject == owner.subject }
        guard isCopy || count < limits.countPerUser else {
            throw StorageError(.limit, "you have \(count) files here, which is the limit: delete some first")
        }
        let folder = partialPath(id)
        guard mkdir(folder, 0o700) == 0 else { throw .fileOperation("make", folder) }
        uploads[id] = Upload(
            file: try AppendFile("\(folder)/\(Self.contentName)"), countedSubject: isCopy ? nil : owner.subject)
    }

    /// - Throws: `.limit` if the file or the user's total would become too large; `.file` if the write failed and can be retried.
    func append(_ id: String, of owner: ResourceOwner, _ chunk: [UInt8]) throws(StorageError) {
        guard let upload = uploads[id]?.file else { throw StorageError(.file, "the upload \(id) was aborted") }
        guard upload.bytes + chunk.count <= limits.fileBytes else {
            throw StorageError(.limit, "a file may have at most \(limits.fileBytes) bytes here")
        }
        try checkSpace(chunk.count, of: owner)
        try upload.append(chunk)
        usedBytes[owner.subject, default: 0] += chunk.count
    }

    /// - Throws: `.limit` if the user's files, including batch results, would exceed the size limit.
    func checkSpace(_ bytes: Int, of owner: ResourceOwner) throws(StorageError) {
        guard (usedBytes[owner.subject] ?? 0) + bytes <= limits.bytesPerUser else {
            throw StorageError(
                .limit, "all your files together may have \(limits.bytesPerUser) bytes here: delete some first")
        }
    }

    /// Commits the upload atomically.
    func finish(_ file: StoredFile) throws(StorageError) -> StoredFile {
        guard let upload = uploads[file.id]?.file else { throw StorageError(.file, "the upload \(file.id) was aborted") }
        var file = file
        file.bytes = upload.bytes
        let folder = "\(directory)/\(file.id)"
        try upload.sync()
        guard let metadata = try? JSONEncoder().encode(file) else {
            throw StorageError(.library, "cannot encode the file's metadata")
        }
        try withStorageError { try SecretFile.write("\(partialPath(file.id))/\(Self.metadataFileName)", Array(metadata)) }
        guard rename(partialPath(file.id), folder) == 0 else { throw .fileOperation("make", folder) }
        uploads[file.id] = nil
        let part = FilePart(path: "\(folder)/\(Self.contentName)", bytes: file.bytes)
        entries[file.id] = Entry(file: file, parts: [part], folder: folder)
        return file
    }

    /// Aborts the upload and deletes its data.
    func abort(_ id: String, of owner: ResourceOwner) {
        guard let upload = uploads.removeValue(forKey: id)?.file else { return }
        release(upload.bytes, of: owner)
        removeTree(partialPath(id))
    }

    private func partialPath(_ id: String) -> String { "\(directory)/\(id)\(Self.partialSuffix)" }
}

/// Metadata of an uploaded file or a batch result file.
struct StoredFile: Codable, Sendable, Equatable {
    var id: String
    var owner: ResourceOwner
    /// The file name that the user sees.
    var name: String
    /// `batch`, `batch_output`, …
    var purpose: String
    /// Seconds since 1970.
    var createdAt: UInt64
    var expiresAt: UInt64?
    var bytes: Int
    /// For a batch's input: the route of its lines.
    var endpoint: String?
    /// Nil for the files of earlier releases, which had none.
    var label: DataLabel?

    /// The purpose of a file that the node has made for a batch, such as a temporary copy of another node's file. Hidden from users.
    static let copyPurpose = "batch_input_copy"

    func isExpired(now: UInt64) -> Bool { expiresAt.map { $0 <= now } ?? false }
}
