import APITypes
import Base
import CommandLine
import Configuration
import Glibc
import OperatingSystem
import Transport

/// `meshnode batch fetch`: downloads a batch's results or errors to a file.
package enum BatchFetch {
    private struct File: Decodable { var bytes: Int? }

    /// What to download.
    private struct Source {
        var id: String
        var path: String
        /// The ending of the default file name.
        var suffix: String
        var bytes: Int?
    }

    private struct Summary: Encodable {
        var batch: String
        var file: String
        var path: String
        var bytes: Int
    }

    /// Maximum number of consecutive attempts that make no progress.
    private static let maximumStalledAttempts = 5

    package static func run(_ invocation: Invocation) throws(CommandFailure) {
        let id = invocation.positional(CommandSpecification.batch) ?? ""
        let client = try NodeClient(invocation)
        let wantsErrors = invocation.flag(.batchErrors)
        let batch = try decode(BatchObject.self, try client.get(BatchCommand.path(of: id)))
        // The id is used in file names.
        guard isValidID(batch.id) else {
            throw CommandFailure(exitCode: 1, message: "the node returned an invalid batch or file id")
        }
        let output = invocation.text(.batchOutput)
        let wantsTable = batch.mesh.table != nil && !wantsErrors && output?.hasSuffix(".jsonl") != true
        let source =
            wantsTable ? try table(of: batch, output: output) : try resultFile(of: batch, wantsErrors: wantsErrors, client)
        let path = output ?? batch.id + source.suffix
        if path == "-" { return try writeToOutput(source.path, source.bytes, client) }
        guard invocation.flag(.overwrite) || access(path, F_OK) != 0 else {
            throw CommandFailure(
                exitCode: 2,
                message: "\(Quoting.cut(path, scalars: 300)) already exists; use --force to overwrite it")
        }
        let download = try BatchDownload("\(path).\(source.id).part", total: source.bytes)
        try complete(download, source.path, client)
        try download.finish(as: path)
        let summary = Summary(batch: batch.id, file: source.id, path: path, bytes: download.count)
        Output.write(invocation.flag(.json) ? try encode(summary) : "\(Quoting.cut(path, scalars: 1000))\n")
    }

    private static func resultFile(of batch: BatchObject, wantsErrors: Bool, _ client: NodeClient) throws(CommandFailure)
        -> Source
    {
        guard let file = wantsErrors ? batch.error_file_id : batch.output_file_id, !file.isEmpty else {
            let kind = wantsErrors ? "errors" : "answers"
            throw CommandFailure(
                exitCode: 1, message: "there are no \(kind)\(batch.status.isFinal ? "" : " yet"): the batch is \(batch.line)"
            )
        }
        guard isValidID(file) else {
            throw CommandFailure(exitCode: 1, message: "the node returned an invalid batch or file id")
        }
        return Source(
            id: file, path: "/v1/files/\(file)/content", suffix: wantsErrors ? ".errors.jsonl" : ".jsonl",
            bytes: try decode(File.self, try client.get("/v1/files/\(file)")).bytes)
    }

    private static func table(of batch: BatchObject, output: String?) throws(CommandFailure) -> Source {
        if [".xlsx", ".xls", ".ods"].contains(where: { output?.lowercased().hasSuffix($0) == true }) {
            throw CommandFailure(
                exitCode: 2, message: "the table comes as CSV, which spreadsheets open: give a name that ends in .csv")
        }
        if let problem = batch.status.isFinal ? batch.failureSummary : "the batch is \(batch.line)" { Output.note(problem) }
        return Source(
            id: batch.id, path: BatchCommand.path(of: batch.id) + "/table",
            suffix: batch.mesh.table?.format == "tab" ? ".tsv" : ".csv")
    }

    /// Downloads to standard output through a temporary file, so that an interrupted transfer resumes without duplicate output.
    private static func writeToOutput(_ source: String, _ total: Int?, _ client: NodeClient) throws(CommandFailure) {
        var name = Array("\(getenv("TMPDIR").map { String(cString: $0) } ?? "/tmp")/meshnode-batch-XXXXXX".utf8CString)
        let descriptor = mkstemp(&name)
        guard descriptor >= 0 else {
            throw CommandFailure(exitCode: 1, message: "cannot create a temporary file: \(String(cString: strerror(errno)))")
        }
        defer { close(descriptor) }
        let path = String(decoding: name.dropLast().map { UInt8(bitPattern: $0) }, as: UTF8.self)
        defer { unlink(path) }
        try complete(try BatchDownload(path, total: total), source, client)
        // Unlink now: the process exits at once if the reader closes the pipe.
        unlink(path)
        var buffer = [UInt8](repeating: 0, count: 1 << 16)
        while case let count = Glibc.read(descriptor, &buffer, buffer.count), count > 0 {
            Output.write(buffer[..<count])
        }
    }

    private static func isValidID(_ text: String) -> Bool {
        (1...200).contains(text.utf8.count)
            && text.utf8.allSatisfy { Names.isDigit($0) || (97...122).contains($0 | 32) || $0 == 45 || $0 == 95 }
    }

    /// Downloads the file, retrying as long as attempts make progress.
    private static func complete(_ download: BatchDownload, _ path: String, _ client: NodeClient) throws(CommandFailure) {
        defer { download.clearProgress() }
        var stalledAttempts = 0
        while !download.isComplete {
            let before = download.count
            var problem = "the file ended too early"
            do throws(WebError) {
                let response = try client.download(download, path)
                switch response.status {
                // If the size is unknown, a complete response ends the download.
                case 200, 206: if download.total == nil, response.body.isEmpty { return }
                // The partial data does not belong to this file: start over.
                case 416: _ = download.restart()
                case 429, 500...: problem = client.explain(response)
                default:
                    throw WebError(.badURL, client.explain(response), mayHaveArrived: true)
                }
            } catch {
                problem = error.message
                if error.code == .badURL { throw CommandFailure(exitCode: 1, message: problem) }
            }
            if let failure = download.failure {
                throw CommandFailure(exitCode: 1, message: "\(Quoting.cut(download.path, scalars: 300)): \(failure)")
            }
            stalledAttempts = download.count > before ? 0 : stalledAttempts + 1
            guard stalledAttempts < maximumStalledAttempts else {
                throw CommandFailure(
                    exitCode: 1,
                    message:
                        "\(problem); run the command again to resume after the \(download.count) bytes already downloaded")
            }
            sleep(UInt32(stalledAttempts))
        }
    }
}

/// A resumable download from a node to a file: bytes already on disk are kept.
final class BatchDownload: WebResponseSink {
    private struct WriteState {
        /// Bytes in the file so far.
        var count: Int
        var progressShownAt = ContinuousClock.now
        var failure: String?
    }

    let path: String
    private let descriptor: Int32
    let total: Int?
    private let state: Locked<WriteState>
    private let progress = ProgressLine("download")

    /// - Parameter total: the size of the whole file in bytes, if known.
    init(_ path: String, total: Int?) throws(CommandFailure) {
        self.path = path
        self.total = total
        descriptor = open(path, O_WRONLY | O_CREAT | O_CLOEXEC | O_NOFOLLOW, 0o666)
        guard descriptor >= 0 else {
            throw CommandFailure(
                exitCode: 1,
                message: "\(Quoting.cut(path, scalars: 300)) cannot be written: \(String(cString: strerror(errno)))")
        }
        state = Locked(WriteState(count: Int(max(0, lseek(descriptor, 0, SEEK_END)))))
        // A partial file that is larger than the total is from another download: start over.
        if let total, count > total { _ = restart() }
    }

    deinit { close(descriptor) }

    var count: Int { state.withLock { $0.count } }
    /// The write error that stopped the download, if any.
    var failure: String? { state.withLock { $0.failure } }
    var isComplete: Bool { total.map { count == $0 } ?? false }

    func accepts(_ head: WebResponse) -> Bool {
        switch head.status {
        case 200: return restart()
        case 206:
            // `bytes 100-199/200` (RFC 9110 §14.4).
            let range = head.field("content-range")?.split(separator: " ").last?.split(separator: "-").first
            return range.flatMap { Int($0) } == count
        default: return false
        }
    }

    /// Empties the file and continues writing at its start.
    func restart() -> Bool {
        state.withLock { state in
            guard ftruncate(descriptor, 0) == 0, lseek(descriptor, 0, SEEK_SET) == 0 else {
                state.failure = String(cString: strerror(errno))
                return false
            }
            state.count = 0
            return true
        }
    }

    func take(_ chunk: UnsafeRawBufferPointer) -> Bool {
        state.withLock { state in
            var position = 0
            while position < chunk.count {
                let written = write(descriptor, chunk.baseAddress.map { $0 + position }, chunk.count - position)
                if written < 0, errno == EINTR { continue }
                guard written > 0 else {
                    state.failure = String(cString: strerror(errno))
                    return false
                }
                position += written
                state.count += written
            }
            if progress.isVisible, state.progressShownAt.duration(to: .now) > .milliseconds(200) {
                state.progressShownAt = .now
                progress.show(Megabytes.text(state.count, of: total))
            }
            return true
        }
    }

    /// Syncs the completed file and renames it to its final path.
    func finish(as final: String) throws(CommandFailure) {
        progress.clear()
        guard fsync(descriptor) == 0, rename(path, final) == 0 else {
            throw CommandFailure(
                exitCode: 1,
                message: "\(Quoting.cut(final, scalars: 300)) cannot be written: \(String(cString: strerror(errno)))")
        }
    }

    func clearProgress() { progress.clear() }
}
