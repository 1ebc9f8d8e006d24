import Base
import FoundationEssentials
import Glibc
import Transport
import Trust

/// A file on its way to `/v1/files`: a form (RFC 7578), read from the disk as it is sent.
final class BatchUpload: WebBodySource {
    private struct Reading {
        var head: ArraySlice<UInt8>
        /// Of the file; nil: nobody knows.
        var left: Int?
        var tail: ArraySlice<UInt8>
        var sent = 0
        var shownAt = ContinuousClock.now
        var failure: String?
        var firstLine = FirstLine()
    }

    private let descriptor: Int32
    private let name: String
    private let boundary = "meshnode-\(Digest.hex(Random.bytes(16)))"
    private let state: Locked<Reading>
    private let progress = ProgressLine("upload")
    let byteCount: Int?

    /// - Parameter path: `-`: standard input.
    /// - Throws: exit 2 for what is no file.
    init(_ path: String) throws(CommandFailure) {
        descriptor = path == "-" ? dup(0) : open(path, O_RDONLY | O_CLOEXEC)
        var status = stat()
        guard descriptor >= 0, fstat(descriptor, &status) == 0, status.st_mode & S_IFMT != S_IFDIR else {
            let reason = descriptor >= 0 ? "it is a directory" : String(cString: strerror(errno))
            throw CommandFailure(exitCode: 2, message: "\(Quoting.cut(path, scalars: 300)) cannot be read: \(reason)")
        }
        let size = status.st_mode & S_IFMT == S_IFREG && path != "-" ? Int(status.st_size) : nil
        let last = path.split(separator: "/").last.map(String.init) ?? "input"
        name =
            path == "-"
            ? "input.jsonl"
            : String(last.unicodeScalars.filter { $0.value >= 32 && $0 != "\"" && $0 != "\\" }.map(Character.init))
        let head =
            "--\(boundary)\r\nContent-Disposition: form-data; name=\"purpose\"\r\n\r\nbatch\r\n"
            + "--\(boundary)\r\nContent-Disposition: form-data; name=\"file\"; filename=\"\(name)\"\r\n"
            + "Content-Type: application/jsonl\r\n\r\n"
        let tail = "\r\n--\(boundary)--\r\n"
        byteCount = size.map { $0 + head.utf8.count + tail.utf8.count }
        state = Locked(Reading(head: Array(head.utf8)[...], left: size, tail: Array(tail.utf8)[...]))
    }

    deinit { if descriptor >= 0 { close(descriptor) } }

    var contentType: String { "multipart/form-data; boundary=\(boundary)" }
    /// Why the file could not be read to its end.
    var failure: String? { state.withLock { $0.failure } }

    /// What the first line asks, once the file is sent; nil: it does not say.
    var url: String? {
        struct Line: Decodable { var url: String }
        let line = state.withLock { $0.firstLine.bytes }
        return try? JSONDecoder().decode(Line.self, from: Data(line)).url
    }

    func read(into room: UnsafeMutableRawBufferPointer) -> Int? {
        state.withLock { state in
            let count = Self.fill(room, &state, descriptor)
            state.sent += count ?? 0
            show(&state)
            return count
        }
    }

    private static func fill(_ room: UnsafeMutableRawBufferPointer, _ state: inout Reading, _ descriptor: Int32) -> Int? {
        if !state.head.isEmpty { return take(&state.head, into: room) }
        while state.left != 0 {
            let count = Glibc.read(descriptor, room.baseAddress, min(room.count, state.left ?? .max))
            if count > 0 {
                state.left = state.left.map { $0 - count }
                state.firstLine.take(UnsafeRawBufferPointer(rebasing: room[..<count]))
                return count
            }
            if count < 0, errno == EINTR { continue }
            guard count == 0, state.left == nil else {
                state.failure = count < 0 ? String(cString: strerror(errno)) : "it became shorter meanwhile"
                return nil
            }
            state.left = 0
        }
        return take(&state.tail, into: room)
    }

    private static func take(_ bytes: inout ArraySlice<UInt8>, into room: UnsafeMutableRawBufferPointer) -> Int {
        let count = min(bytes.count, room.count)
        room.copyBytes(from: bytes.prefix(count))
        bytes = bytes.dropFirst(count)
        return count
    }

    private func show(_ state: inout Reading) {
        guard progress.isShown, state.shownAt.duration(to: .now) > .milliseconds(200) else { return }
        state.shownAt = .now
        progress.show(Megabytes.text(state.sent, of: byteCount))
    }

    func clear() { progress.clear() }

    /// Seconds without progress after which a note is printed.
    private static let quietSeconds = 5

    /// Says once that the upload stands still, unless `isDone` is raised first. A node with a full disk holds it for minutes.
    func reportStall(until isDone: Flag) {
        startThread(name: "upload") { [self] in
            var (before, seconds) = (0, 0)
            while seconds < Self.quietSeconds {
                sleep(1)
                // Reading the input holds the lock, so a slow pipe does not count.
                let sent = state.withLock { $0.sent }
                if isDone.isRaised { return }
                (before, seconds) = (sent, sent == before ? seconds + 1 : 0)
            }
            clear()
            Output.note("still waiting for the node to take the file; if its disk is full, it waits up to 5 min for room")
        }
    }
}

/// The first line of a file that is not empty, found as the file goes by.
private struct FirstLine {
    private(set) var bytes: [UInt8] = []
    private var isWhole = false

    /// One that is longer is not looked into.
    private static let longest = 2 << 20

    mutating func take(_ piece: UnsafeRawBufferPointer) {
        guard !isWhole else { return }
        for byte in piece {
            // Before it: spaces, ends of empty lines, a byte order mark.
            if bytes.isEmpty, byte <= 32 || [0xEF, 0xBB, 0xBF].contains(byte) { continue }
            isWhole = byte == 10 || bytes.count >= Self.longest
            if isWhole { return }
            bytes.append(byte)
        }
    }
}

/// How much of a file has moved.
enum Megabytes {
    static func text(_ done: Int, of total: Int?) -> String {
        func text(_ bytes: Int) -> String { "\(bytes / 1_000_000).\(bytes % 1_000_000 / 100_000)" }
        guard let total, total > 0 else { return "\(text(done)) MB" }
        return "\(text(done)) of \(text(total)) MB, \(min(100, 100 * done / total)) %"
    }
}
