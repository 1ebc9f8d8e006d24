import Base
import CommandLine
import Configuration
import Glibc
import OperatingSystem
import Transport
import Trust

/// A multipart form upload (RFC 7578) to `/v1/files`, streamed from disk.
final class BatchUpload: WebBodySource {
    private struct ReadState {
        var head: ArraySlice<UInt8>
        /// Bytes of the file left to read, or nil if its size is unknown.
        var remainingBytes: Int?
        var tail: ArraySlice<UInt8>
        var sentBytes = 0
        var progressShownAt = ContinuousClock.now
        var failure: String?
    }

    private let descriptor: Int32
    private let boundary = "meshnode-\(Digest.hex(Random.bytes(16)))"
    private let state: Locked<ReadState>
    private let progress = ProgressLine("upload")
    let byteCount: Int?

    /// - Parameter path: the file, or `-` for standard input.
    /// - Throws: a failure with exit code 2 if the path is not a readable file.
    init(_ path: String, isTable: Bool = false) throws(CommandFailure) {
        descriptor = path == "-" ? dup(0) : open(path, O_RDONLY | O_CLOEXEC)
        var status = stat()
        guard descriptor >= 0, fstat(descriptor, &status) == 0, status.st_mode & S_IFMT != S_IFDIR else {
            let reason = descriptor >= 0 ? "it is a directory" : String(cString: strerror(errno))
            throw CommandFailure(exitCode: 2, message: "\(Quoting.cut(path, scalars: 300)) cannot be read: \(reason)")
        }
        let size = status.st_mode & S_IFMT == S_IFREG && path != "-" ? Int(status.st_size) : nil
        let baseName = path.split(separator: "/").last.map(String.init) ?? "input"
        let name =
            path == "-"
            ? isTable ? "input" : "input.jsonl"
            : String(baseName.unicodeScalars.filter { $0.value >= 32 && $0 != "\"" && $0 != "\\" }.map(Character.init))
        let head =
            "--\(boundary)\r\nContent-Disposition: form-data; name=\"purpose\"\r\n\r\n\(isTable ? "user_data" : "batch")\r\n"
            + "--\(boundary)\r\nContent-Disposition: form-data; name=\"file\"; filename=\"\(name)\"\r\n"
            + "Content-Type: application/octet-stream\r\n\r\n"
        let tail = "\r\n--\(boundary)--\r\n"
        byteCount = size.map { $0 + head.utf8.count + tail.utf8.count }
        state = Locked(ReadState(head: Array(head.utf8)[...], remainingBytes: size, tail: Array(tail.utf8)[...]))
    }

    deinit { if descriptor >= 0 { close(descriptor) } }

    var contentType: String { "multipart/form-data; boundary=\(boundary)" }
    /// The read error that stopped the upload, if any.
    var failure: String? { state.withLock { $0.failure } }

    func read(into buffer: UnsafeMutableRawBufferPointer) -> Int? {
        state.withLock { state in
            let count = Self.fill(buffer, &state, descriptor)
            state.sentBytes += count ?? 0
            showProgress(&state)
            return count
        }
    }

    private static func fill(_ buffer: UnsafeMutableRawBufferPointer, _ state: inout ReadState, _ descriptor: Int32) -> Int?
    {
        if !state.head.isEmpty { return take(&state.head, into: buffer) }
        while state.remainingBytes != 0 {
            let count = Glibc.read(descriptor, buffer.baseAddress, min(buffer.count, state.remainingBytes ?? .max))
            if count > 0 {
                state.remainingBytes = state.remainingBytes.map { $0 - count }
                return count
            }
            if count < 0, errno == EINTR { continue }
            guard count == 0, state.remainingBytes == nil else {
                state.failure = count < 0 ? String(cString: strerror(errno)) : "it was truncated during the upload"
                return nil
            }
            state.remainingBytes = 0
        }
        return take(&state.tail, into: buffer)
    }

    private static func take(_ bytes: inout ArraySlice<UInt8>, into buffer: UnsafeMutableRawBufferPointer) -> Int {
        let count = min(bytes.count, buffer.count)
        buffer.copyBytes(from: bytes.prefix(count))
        bytes = bytes.dropFirst(count)
        return count
    }

    private func showProgress(_ state: inout ReadState) {
        guard progress.isVisible, state.progressShownAt.duration(to: .now) > .milliseconds(200) else { return }
        state.progressShownAt = .now
        progress.show(Megabytes.text(state.sentBytes, of: byteCount))
    }

    func clearProgress() { progress.clear() }

    /// Seconds without progress after which a note is printed.
    private static let stallNoticeSeconds = 5

    /// Prints one note if the upload stalls before `isDone` is raised. A node with a full disk can stall it for minutes.
    func reportStall(until isDone: Flag) {
        startThread(name: "upload") { [self] in
            var (before, seconds) = (0, 0)
            while seconds < Self.stallNoticeSeconds {
                sleep(1)
                // Reading the input holds the lock, so a slow pipe does not count.
                let sentBytes = state.withLock { $0.sentBytes }
                if isDone.isRaised { return }
                (before, seconds) = (sentBytes, sentBytes == before ? seconds + 1 : 0)
            }
            clearProgress()
            Output.note("still waiting for the node to accept the file; if its disk is full, it waits up to 5 min for room")
        }
    }
}

/// Formats transfer progress in megabytes.
enum Megabytes {
    static func text(_ done: Int, of total: Int?) -> String {
        func text(_ bytes: Int) -> String { "\(bytes / 1_000_000).\(bytes % 1_000_000 / 100_000)" }
        guard let total, total > 0 else { return "\(text(done)) MB" }
        return "\(text(done)) of \(text(total)) MB, \(min(100, 100 * done / total)) %"
    }
}

/// Streaming transfers of files that are too large to hold in memory.
extension NodeClient {
    /// Time limits for a whole transfer and for a stall, in seconds.
    private static let transferTimeoutSeconds = 86_400.0
    private static let stallSeconds = 300

    /// Uploads a file as a multipart form.
    ///
    /// - Returns: the response body.
    func upload(_ upload: BatchUpload, to path: String, dataClasses: [String]) throws(CommandFailure) -> [UInt8] {
        var request = request("POST", path)
        request.fields += dataClasses.map { (name: "Mesh-Data-Class", value: $0) }
        request.fields.append((name: "Content-Type", value: upload.contentType))
        request.source = upload
        request.timeoutSeconds = Self.transferTimeoutSeconds
        request.stallSeconds = Self.stallSeconds
        let isDone = Flag()
        defer { isDone.raise() }
        upload.reportStall(until: isDone)
        let response: WebResponse
        do throws(WebError) {
            response = try transfer(request)
            upload.clearProgress()
        } catch {
            upload.clearProgress()
            let reason = upload.failure.map { "the file cannot be read to its end: \($0)" }
            throw CommandFailure(exitCode: 1, message: reason ?? "cannot upload the file to \(node): \(error.message)")
        }
        if (200..<300).contains(response.status) { return response.body }
        guard response.status == 400, let errorMessage = ErrorBody.message(response.body) else {
            throw CommandFailure(exitCode: 1, message: explain(response))
        }
        // Print each validation error on its own line.
        let errors = Quoting.cut(errorMessage, scalars: 4000).replacing("; line ", with: "\n  line ")
        throw CommandFailure(exitCode: 1, message: "the file was rejected:\n  \(errors)")
    }

    /// Downloads a file, resuming after the bytes already on disk. The response has no body if `download` consumed it.
    func download(_ download: BatchDownload, _ path: String) throws(WebError) -> WebResponse {
        var request = request("GET", path)
        if download.count > 0 { request.fields.append((name: "Range", value: "bytes=\(download.count)-")) }
        request.sink = download
        request.timeoutSeconds = Self.transferTimeoutSeconds
        request.stallSeconds = Self.stallSeconds
        return try transfer(request)
    }
}
