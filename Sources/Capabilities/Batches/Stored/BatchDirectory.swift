import Base
import FoundationEssentials
import Glibc
import OperatingSystem
import Storage
import Trust

/// The on-disk form of a batch. See docs/internals/consistency.md for the format and its invariants.
///
/// ```
/// BATCH/manifest.json        the batch's parameters; written once
/// BATCH/input.jsonl          the requests
/// BATCH/table.jsonl          for a table: its rows
/// BATCH/epoch-1/state.json   progress; replaced atomically
/// BATCH/epoch-1/output.jsonl, errors.jsonl
/// ```
///
/// The creator of the highest epoch owns the batch and is the only writer in that epoch.
struct BatchDirectory: Sendable, Equatable {
    let path: String

    private static let manifestName = "manifest.json"
    private static let stateName = "state.json"
    private static let epochPrefix = "epoch-"
    /// Maximum size of a manifest or state file. Faults and metadata are small.
    private static let maxFileBytes = 1 << 20
    /// Maximum number of owners of a batch. More indicates a takeover loop.
    static let maxEpochs = 100_000

    var inputPath: String { "\(path)/input.jsonl" }
    var tablePath: String { "\(path)/table.jsonl" }
    private func folder(_ epoch: Int) -> String { "\(path)/\(Self.epochPrefix)\(epoch)" }
    func outputPath(_ epoch: Int) -> String { "\(folder(epoch))/output.jsonl" }
    func errorsPath(_ epoch: Int) -> String { "\(folder(epoch))/errors.jsonl" }

    // MARK: Immutable files

    func manifest() throws(StorageError) -> BatchManifest {
        let manifest: BatchManifest = try Self.read("\(path)/\(Self.manifestName)")
        guard !manifest.terms.isFromLaterRelease else {
            throw StorageError(.damaged, "\(path) has terms of a later release: upgrade this node to run it")
        }
        return manifest
    }

    /// Creates the directory atomically.
    ///
    /// - Parameter input: a file on the same file system, which others may continue to use. So is `table`.
    static func create(_ path: String, _ manifest: BatchManifest, input: FilePart, table: FilePart? = nil)
        throws(StorageError) -> BatchDirectory
    {
        let staging = BatchDirectory(path: "\(path).new")
        removeTree(staging.path)
        do throws(StorageError) {
            guard mkdir(staging.path, 0o700) == 0 else { throw .fileOperation("make", staging.path) }
            try link(input, to: staging.inputPath)
            if let table { try link(table, to: staging.tablePath) }
            try write("\(staging.path)/\(manifestName)", manifest)
            guard rename(staging.path, path) == 0 else { throw .fileOperation("make", path) }
        } catch {
            removeTree(staging.path)
            throw error
        }
        return BatchDirectory(path: path)
    }

    /// Hard-links a file, or copies it if the file system does not support hard links.
    private static func link(_ file: FilePart, to path: String) throws(StorageError) {
        if Glibc.link(file.path, path) == 0 { return }
        try file.copy(to: path)
    }

    // MARK: Epochs

    /// The existing epochs, in ascending order.
    var epochs: [Int] {
        DirectoryNames.all(in: path).compactMap { name in
            name.hasPrefix(Self.epochPrefix) ? Int(name.dropFirst(Self.epochPrefix.utf8.count)) : nil
        }.sorted()
    }

    /// Creates the next epoch. Results that earlier owners write from now on do not count.
    func claim() throws(StorageError) -> Int {
        while true {
            let next = (epochs.last ?? 0) + 1
            guard next <= Self.maxEpochs else { throw StorageError(.file, "\(path) has changed owner too many times") }
            if mkdir(folder(next), 0o700) == 0 { return next }
            // Another owner claimed this epoch first; take over from it.
            guard errno == EEXIST else { throw .fileOperation("make", folder(next)) }
        }
    }

    /// - Throws: `.taken` if a later owner has claimed the batch.
    func checkOwnership(_ epoch: Int) throws(StorageError) {
        guard access(folder(epoch + 1), F_OK) != 0 else {
            throw StorageError(.taken, "\(path) has a new owner: this node stops processing it")
        }
        if errno == ENOENT, access(folder(epoch), F_OK) == 0 { return }
        // If the file system is briefly unavailable, the parent directory is missing too.
        let parent = String(path[..<(path.lastIndex(of: "/") ?? path.startIndex)])
        guard errno == ENOENT, access(parent, F_OK) == 0 else { throw .fileOperation("use", folder(epoch)) }
        throw StorageError(.taken, "\(path) is gone: it was deleted, or another node has it now")
    }

    /// The most recently written state and its epoch; the epoch is 0 if no state was written.
    func state() throws(StorageError) -> (state: BatchState, epoch: Int) {
        for epoch in epochs.reversed() where access("\(folder(epoch))/\(Self.stateName)", F_OK) == 0 {
            return (try Self.read("\(folder(epoch))/\(Self.stateName)"), epoch)
        }
        return (BatchState(), 0)
    }

    func write(_ state: BatchState, epoch: Int) throws(StorageError) {
        try checkOwnership(epoch)
        try Self.write("\(folder(epoch))/\(Self.stateName)", state)
    }

    /// The valid parts of the result files; empty if they were deleted.
    func results(_ segments: [BatchSegment]) -> (output: [FilePart], errors: [FilePart]) {
        func parts(_ path: (Int) -> String, _ bytes: (BatchSegment) -> Int) -> [FilePart] {
            segments.filter { bytes($0) > 0 }.map { FilePart(path: path($0.epoch), bytes: bytes($0)) }
        }
        return (parts(outputPath) { $0.output }, parts(errorsPath) { $0.errors })
    }

    // MARK: Files

    private static func read<Value: Decodable>(_ path: String) throws(StorageError) -> Value {
        let bytes = try withStorageError { try PublicFile.read(path, maximumBytes: maxFileBytes) }
        do { return try JSONDecoder().decode(Value.self, from: Data(bytes)) } catch {
            throw StorageError(.damaged, "\(path) has invalid content: \(error)")
        }
    }

    private static func write(_ path: String, _ value: some Encodable) throws(StorageError) {
        guard let bytes = JSONCoding.encode(value) else {
            throw StorageError(.library, "\(path) cannot be written as JSON")
        }
        try withStorageError { try SecretFile.write(path, bytes) }
    }
}

/// The current owner's handle to a batch, used to write results. It holds no file open. Use it from one thread at a time.
final class BatchOwnership {
    let directory: BatchDirectory
    /// What this owner has written so far.
    private(set) var segment: BatchSegment
    var epoch: Int { segment.epoch }
    /// The state that this owner has last written since it took over.
    private(set) var writtenState: BatchState?

    /// The progress of a batch at the time of takeover.
    struct Progress: Sendable {
        var state: BatchState
        /// Lines that already have a result.
        var done = LineSet()
        var tally = BatchTally()
    }

    /// Takes over a batch from its previous owner.
    ///
    /// Complete lines that earlier owners have on disk now count. Anything else, such as a line truncated by a crash, never will: the state
    /// written here records each earlier owner's valid length.
    static func take(_ directory: BatchDirectory) throws(StorageError) -> (BatchOwnership, Progress) {
        let epoch = try directory.claim()
        let (previous, stateEpoch) = try directory.state()
        var progress = Progress(state: previous)
        let sealedByEpoch = Dictionary(previous.sealed.map { ($0.epoch, $0) }, uniquingKeysWith: { $1 })
        progress.state.sealed = []
        for earlier in directory.epochs where earlier < epoch {
            // Epochs before the last state writer use the lengths that it sealed; later ones use what is on disk.
            let limit = earlier < stateEpoch ? sealedByEpoch[earlier] ?? BatchSegment(epoch: earlier) : nil
            let segment = BatchSegment(
                epoch: earlier,
                output: try scan(directory.outputPath(earlier), limit: limit?.output, isError: false, &progress),
                errors: try scan(directory.errorsPath(earlier), limit: limit?.errors, isError: true, &progress))
            if segment.output + segment.errors > 0 { progress.state.sealed.append(segment) }
        }
        try directory.write(progress.state, epoch: epoch)
        return (BatchOwnership(directory, epoch: epoch), progress)
    }

    private init(_ directory: BatchDirectory, epoch: Int) {
        self.directory = directory
        segment = BatchSegment(epoch: epoch)
    }

    /// - Parameter limit: the length sealed by a later owner, if any.
    /// - Returns: the number of valid bytes.
    private static func scan(
        _ path: String, limit: Int?, isError: Bool, _ progress: inout Progress
    ) throws(StorageError) -> Int {
        guard limit != 0, access(path, F_OK) == 0 else { return 0 }
        let file = try AppendFile(path)
        let part = FilePart(path: path, bytes: min(limit ?? .max, file.bytes))
        // The writer may not have synced the file, and whatever is counted here must survive a power failure.
        try file.sync(evenIfClean: true)
        return try BatchRecord.scan(part) { record, _ in
            progress.done.insert(record.line)
            progress.tally.add(record, isError: isError)
        }
    }

    /// Durably writes results. They count once this returns.
    ///
    /// - Throws: `.file` if nothing was committed and a retry is possible; `.taken` if the batch has a new owner and the results will never
    ///   count.
    func commit(output: [UInt8], errors: [UInt8]) throws(StorageError) {
        try directory.checkOwnership(epoch)
        let outputFile = try Self.open(directory.outputPath(epoch), toAppend: output, at: segment.output)
        let errorsFile = try Self.open(directory.errorsPath(epoch), toAppend: errors, at: segment.errors)
        do throws(StorageError) {
            try outputFile?.append(output)
            try errorsFile?.append(errors)
            try outputFile?.sync()
            try errorsFile?.sync()
        } catch {
            outputFile?.cut(to: segment.output)
            errorsFile?.cut(to: segment.errors)
            throw error
        }
        segment.output += output.count
        segment.errors += errors.count
        try directory.checkOwnership(epoch)
    }

    /// Returns nil if there is nothing to append.
    private static func open(_ path: String, toAppend bytes: [UInt8], at committed: Int) throws(StorageError) -> AppendFile?
    {
        guard !bytes.isEmpty else { return nil }
        let file = try AppendFile(path)
        file.cut(to: committed)
        guard file.bytes == committed else {
            throw StorageError(.file, "\(path) has \(file.bytes) bytes, and should have \(committed)")
        }
        return file
    }

    func write(_ state: BatchState) throws(StorageError) {
        try directory.write(state, epoch: epoch)
        writtenState = state
    }
}

/// Runs `body`, and turns its failure to use a file into a storage error.
func withStorageError<Value>(_ body: () throws -> Value) throws(StorageError) -> Value {
    do { return try body() } catch { throw StorageError(.file, "\(error)") }
}
