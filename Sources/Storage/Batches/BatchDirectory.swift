import FoundationEssentials
import Glibc
import Trust

/// A batch on the disk. docs/internals/consistency.md has the format and what it keeps true.
///
/// ```
/// BATCH/manifest.json        what was asked for; written once
/// BATCH/input.jsonl          the requests
/// BATCH/epoch-1/state.json   how far it is; replaced whole
/// BATCH/epoch-1/output.jsonl, errors.jsonl
/// ```
///
/// Whoever made the epoch with the highest number owns the batch, and writes there alone.
public struct BatchDirectory: Sendable, Equatable {
    public let path: String

    private static let manifestName = "manifest.json"
    private static let stateName = "state.json"
    private static let epochPrefix = "epoch-"
    /// Of a manifest or a state; faults and metadata are few.
    private static let fileBytes = 1 << 20
    /// Owners that a batch may have had: beyond it something takes it over again and again.
    static let epochsAllowed = 100_000

    public init(path: String) { self.path = path }

    public var inputPath: String { "\(path)/input.jsonl" }
    private func folder(_ epoch: Int) -> String { "\(path)/\(Self.epochPrefix)\(epoch)" }
    func outputPath(_ epoch: Int) -> String { "\(folder(epoch))/output.jsonl" }
    func errorsPath(_ epoch: Int) -> String { "\(folder(epoch))/errors.jsonl" }

    // MARK: What does not change

    public func manifest() throws(StorageError) -> BatchManifest { try Self.read("\(path)/\(Self.manifestName)") }

    /// Makes the directory, which is there whole or not at all.
    ///
    /// - Parameter input: a file that is on the same file system, and may go on being used by others.
    static func make(_ path: String, _ manifest: BatchManifest, input: FilePart) throws(StorageError) -> BatchDirectory {
        let beside = BatchDirectory(path: "\(path).new")
        removeFolder(beside.path)
        do throws(StorageError) {
            guard mkdir(beside.path, 0o700) == 0 else { throw .ofFile("make", beside.path) }
            try beside.take(input)
            try write("\(beside.path)/\(manifestName)", manifest)
            guard rename(beside.path, path) == 0 else { throw .ofFile("make", path) }
        } catch {
            removeFolder(beside.path)
            throw error
        }
        return BatchDirectory(path: path)
    }

    /// Takes the file in under a second name, or copies it where the file system knows no such names.
    private func take(_ input: FilePart) throws(StorageError) {
        if link(input.path, inputPath) == 0 { return }
        try input.copy(to: inputPath)
    }

    // MARK: Epochs

    /// In their order.
    var epochs: [Int] {
        DirectoryNames.all(in: path).compactMap { name in
            name.hasPrefix(Self.epochPrefix) ? Int(name.dropFirst(Self.epochPrefix.utf8.count)) : nil
        }.sorted()
    }

    /// Makes the next epoch: from then on nobody else's results count but those that are found now.
    func claim() throws(StorageError) -> Int {
        while true {
            let next = (epochs.last ?? 0) + 1
            guard next <= Self.epochsAllowed else { throw StorageError(.file, "\(path) changes its owner without end") }
            if mkdir(folder(next), 0o700) == 0 { return next }
            // Another one was faster: the batch is taken from it.
            guard errno == EEXIST else { throw .ofFile("make", folder(next)) }
        }
    }

    /// - Throws: `.taken` where another owner has come after this one.
    func check(_ epoch: Int) throws(StorageError) {
        guard access(folder(epoch + 1), F_OK) != 0 else {
            throw StorageError(.taken, "\(path) has another owner now: this one stops")
        }
        if errno == ENOENT, access(folder(epoch), F_OK) == 0 { return }
        // A file system that is away for a moment takes the folder of all batches with it.
        let parent = String(path[..<(path.lastIndex(of: "/") ?? path.startIndex)])
        guard errno == ENOENT, access(parent, F_OK) == 0 else { throw .ofFile("use", folder(epoch)) }
        throw StorageError(.taken, "\(path) is gone: it was deleted, or another node has it now")
    }

    /// As its last owner wrote it, and the epoch of that one; 0: nobody has.
    public func state() throws(StorageError) -> (state: BatchState, epoch: Int) {
        for epoch in epochs.reversed() where access("\(folder(epoch))/\(Self.stateName)", F_OK) == 0 {
            return (try Self.read("\(folder(epoch))/\(Self.stateName)"), epoch)
        }
        return (BatchState(), 0)
    }

    func write(_ state: BatchState, epoch: Int) throws(StorageError) {
        try check(epoch)
        try Self.write("\(folder(epoch))/\(Self.stateName)", state)
    }

    /// The files of the results, as far as they count; none where they were deleted.
    public func results(_ segments: [BatchSegment]) -> (output: [FilePart], errors: [FilePart]) {
        func parts(_ path: (Int) -> String, _ bytes: (BatchSegment) -> Int) -> [FilePart] {
            segments.filter { bytes($0) > 0 }.map { FilePart(path: path($0.epoch), bytes: bytes($0)) }
        }
        return (parts(outputPath) { $0.output }, parts(errorsPath) { $0.errors })
    }

    // MARK: Files

    private static func read<Value: Decodable>(_ path: String) throws(StorageError) -> Value {
        let bytes: [UInt8]
        do throws(TrustError) { bytes = try PublicFile.read(path, maximumBytes: fileBytes) } catch {
            throw StorageError(.file, error.message)
        }
        do { return try JSONDecoder().decode(Value.self, from: Data(bytes)) } catch {
            throw StorageError(.damaged, "\(path) is not what it should be: \(error)")
        }
    }

    private static func write(_ path: String, _ value: some Encodable) throws(StorageError) {
        let encoder = JSONEncoder()
        encoder.outputFormatting = [.sortedKeys, .withoutEscapingSlashes]
        guard let bytes = try? encoder.encode(value) else {
            throw StorageError(.library, "\(path) cannot be written as JSON")
        }
        do throws(TrustError) { try SecretFile.write(path, Array(bytes)) } catch { throw StorageError(.file, error.message) }
    }
}

/// Removes a folder with all that is in it.
func removeFolder(_ path: String) {
    for name in DirectoryNames.all(in: path) {
        let inner = "\(path)/\(name)"
        // A link to a folder is removed, not what it leads to.
        if unlink(inner) != 0 { removeFolder(inner) }
    }
    rmdir(path)
}
