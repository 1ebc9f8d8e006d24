import APITypes
import Base
import Glibc
import OperatingSystem
import Storage
import Trust

/// Manages the directories of a node's batches. Runs on the storage thread, like the file store.
actor BatchStore {
    nonisolated let thread: StorageThread
    nonisolated var unownedExecutor: UnownedSerialExecutor { thread.asUnownedSerialExecutor() }
    private let directory: String
    private let files: FileStore
    private var owned: [String: BatchOwnership] = [:]
    /// Names of the batch directories already found or created.
    private var known: Set<String> = []
    /// Where the results of the tables are that were read last, the latest at the end.
    private var tableResults: [TableResults] = []
    private static let maxTableResults = 4

    /// A batch as found on disk.
    struct Found: Sendable {
        let manifest: BatchManifest
        let state: BatchState
    }

    /// - Throws: if the directory is unusable.
    init(directory: String, files: FileStore) throws(StorageError) {
        try withStorageError { try SecretFile.makeDirectory(directory) }
        self.directory = directory
        self.files = files
        thread = files.thread
    }

    /// Removes directories that an earlier run only partly created or partly removed.
    func removeIncomplete() {
        for name in DirectoryNames.all(in: directory) where Self.isIncomplete(name) { removeTree(path(name)) }
    }

    private static func isIncomplete(_ name: String) -> Bool { name.hasSuffix(".new") || name.hasSuffix(".old") }

    /// The batches that appeared since the last call. Unreadable ones are left in place and reported.
    func findNewBatches() -> (found: [Found], unreadable: [String]) {
        var found: [Found] = []
        var unreadable: [String] = []
        for name in DirectoryNames.all(in: directory) where !Self.isIncomplete(name) {
            guard known.insert(name).inserted else { continue }
            let batch = BatchDirectory(path: path(name))
            do throws(StorageError) {
                found.append(Found(manifest: try batch.manifest(), state: try batch.state().state))
            } catch { unreadable.append(error.message) }
        }
        return (found, unreadable)
    }

    /// Creates a batch from an uploaded file, which may be deleted afterwards. So may the file with a table's rows.
    func create(_ manifest: BatchManifest, of file: String, table: String? = nil) async throws(StorageError) {
        guard let input = await files.part(of: file) else { throw StorageError(.file, "\(file) is gone") }
        var rows: FilePart?
        if let table { rows = await files.part(of: table) }
        known.insert(manifest.id)
        _ = try BatchDirectory.create(path(manifest.id), manifest, input: input, table: rows)
    }

    /// Takes over a batch. Results that earlier owners write from now on do not count.
    func takeOwnership(_ id: String) throws(StorageError) -> BatchOwnership.Progress {
        let (ownership, progress) = try BatchOwnership.take(BatchDirectory(path: path(id)))
        owned[id] = ownership
        return progress
    }

    /// Reads a range of a batch's input.
    func input(_ id: String, _ range: Range<Int>) throws(StorageError) -> [UInt8] {
        try FilePart(path: BatchDirectory(path: path(id)).inputPath, bytes: range.upperBound).read(range)
    }

    /// Reads several ranges of a batch's input.
    func input(_ id: String, _ ranges: [Range<Int>]) throws(StorageError) -> [[UInt8]] {
        try FilePart(path: BatchDirectory(path: path(id)).inputPath, bytes: .max).read(ranges)
    }

    func inputBytes(_ id: String) throws(StorageError) -> Int {
        try wholeFile(BatchDirectory(path: path(id)).inputPath).bytes
    }

    /// The input of a batch with one line, and that line's result. The result is empty if there is none.
    func onlyExchange(of id: String, _ state: BatchState) throws(StorageError) -> (input: [UInt8], result: [UInt8]) {
        let results = BatchDirectory(path: path(id)).results(state.segments)
        let input = try input(id, 0..<inputBytes(id))
        guard let result = (results.output + results.errors).first else { return (input, []) }
        return (input, try result.read(0..<result.bytes))
    }

    private func wholeFile(_ path: String) throws(StorageError) -> FilePart {
        var status = stat()
        guard stat(path, &status) == 0 else { throw .fileOperation("read", path) }
        return FilePart(path: path, bytes: Int(status.st_size))
    }

    /// A `TablePage` as JSON; nil while an unfinished batch has no owner, because it is not known then which results count.
    func encodedTablePage(of manifest: BatchManifest, from start: Int, for search: RowSearch?) throws(StorageError)
        -> [UInt8]?
    {
        let batch = BatchDirectory(path: path(manifest.id))
        let state = try batch.state().state
        let current = state.status.isFinal ? nil : owned[manifest.id]?.segment
        guard var table = manifest.table, state.status.isFinal || current != nil else { return nil }
        table.keptVariant = manifest.keptVariant(for: table.task.model, in: state)
        let parts = batch.results(state.segments + (current.map { [$0] } ?? []))
        let cached = tableResults.firstIndex { $0.batch == manifest.id }
        var results =
            cached.map { tableResults.remove(at: $0) } ?? TableResults(batch: manifest.id, lineCount: table.rowCount)
        try results.scan(parts.output + parts.errors)
        defer { tableResults = tableResults.suffix(Self.maxTableResults - 1) + [results] }
        let file = try wholeFile(batch.tablePath)
        var position = start
        let passed = search.map { results.pass(from: &position, for: $0) }
        let (rows, next) = try results.page(of: file, from: position, table.task)
        if state.status.isFinal, let next { results.digest(rows, at: position, next: next, of: table) }
        return JSONCoding.encode(
            TablePage(
                table: table, fields: manifest.terms.fields, metadata: manifest.metadata, hasEnded: state.status.isFinal,
                rows: rows, next: next, passed: passed))
    }

    /// Durably writes results; see `BatchOwnership.commit`.
    func commit(_ id: String, output: [UInt8], errors: [UInt8]) throws(StorageError) {
        try owner(id).commit(output: output, errors: errors)
    }

    func write(_ id: String, _ state: BatchState) throws(StorageError) { try owner(id).write(state) }

    /// Writes a batch's current state, if it has changed. The state is read here, so that it cannot replace a later one. Nor does it replace a
    /// final state, which is on disk before it is in the job.
    func write(_ job: BatchJob) throws(StorageError) {
        let ownership = try owner(job.id)
        let state = job.state
        if state != ownership.writtenState, ownership.writtenState?.status.isFinal != true { try ownership.write(state) }
    }

    /// - Throws: `.taken` if the batch has a new owner.
    func checkOwnership(_ id: String) throws(StorageError) {
        let ownership = try owner(id)
        try ownership.directory.checkOwnership(ownership.epoch)
    }

    /// What this node has written since it took over the batch.
    func segment(_ id: String) throws(StorageError) -> BatchSegment { try owner(id).segment }

    private func owner(_ id: String) throws(StorageError) -> BatchOwnership {
        guard let ownership = owned[id] else { throw StorageError(.taken, "\(id) is not owned here") }
        return ownership
    }

    /// Releases a batch that has ended or has a new owner.
    ///
    /// - Parameter dropsInput: whether its input is needed no more.
    func releaseOwnership(_ id: String, dropsInput: Bool) {
        owned[id] = nil
        if dropsInput { unlink(BatchDirectory(path: path(id)).inputPath) }
    }

    /// Adds the result files of an ended batch to the file store.
    ///
    /// - Parameter expiresAt: seconds since 1970.
    func publish(_ manifest: BatchManifest, _ state: BatchState, expiresAt: UInt64) async {
        let results = BatchDirectory(path: path(manifest.id)).results(state.segments)
        let resultFiles = [
            (manifest.output, results.output, "output"), (manifest.errors, results.errors, "errors"),
        ]
        for (resultFile, parts, kind) in resultFiles where !parts.isEmpty {
            // Do not restore a file that the user deleted.
            guard parts.allSatisfy({ access($0.path, F_OK) == 0 }) else { continue }
            var owner = manifest.owner
            owner.proof = resultFile.proof
            let file = StoredFile(
                id: resultFile.id, owner: owner, name: "\(manifest.id)_\(kind).jsonl", purpose: "batch_output",
                createdAt: state.time(of: .finalizing) ?? state.time(of: state.status) ?? manifest.createdAt,
                expiresAt: expiresAt, bytes: parts.bytes, label: manifest.label(in: state))
            await files.add(file, parts)
        }
        // A table's rows are hidden from users' lists, but take their space and expire with the results.
        guard let table = manifest.table, let rows = try? wholeFile(BatchDirectory(path: path(manifest.id)).tablePath) else {
            return
        }
        let file = StoredFile(
            id: table.file, owner: manifest.owner, name: "", purpose: StoredFile.copyPurpose, createdAt: manifest.createdAt,
            expiresAt: expiresAt, bytes: rows.bytes, label: manifest.label(in: state))
        await files.add(file, [rows])
    }

    /// Removes a batch with its results.
    func remove(_ manifest: BatchManifest) async {
        owned[manifest.id] = nil
        await files.delete(manifest.output.id)
        await files.delete(manifest.errors.id)
        if let table = manifest.table { await files.delete(table.file) }
        // Rename first, so that the next start completes an interrupted removal.
        let old = "\(path(manifest.id)).old"
        if rename(path(manifest.id), old) == 0 { known.remove(manifest.id) }
        removeTree(old)
    }

    private func path(_ id: String) -> String { "\(directory)/\(id)" }
}
