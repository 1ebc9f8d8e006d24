import Transport

/// Files that are too large for the memory.
extension NodeClient {
    /// Seconds that all of one may take, and that nothing may move.
    private static let fileSeconds = 86_400.0
    private static let stallSeconds = 300

    /// Sends one as a form.
    ///
    /// - Returns: the body of the node's answer.
    func upload(_ upload: BatchUpload, to path: String) throws(CommandFailure) -> [UInt8] {
        var request = request("POST", path)
        request.fields.append((name: "Content-Type", value: upload.contentType))
        request.source = upload
        request.timeoutSeconds = Self.fileSeconds
        request.stallSeconds = Self.stallSeconds
        let isDone = Flag()
        defer { isDone.raise() }
        upload.reportStall(until: isDone)
        let answer: WebAnswer
        do throws(WebError) {
            answer = try Calls.send(request)
            upload.clear()
        } catch {
            upload.clear()
            let reason = upload.failure.map { "the file cannot be read to its end: \($0)" }
            throw CommandFailure(exitCode: 1, message: reason ?? "the file did not get to \(node): \(error.message)")
        }
        if (200..<300).contains(answer.status) { return answer.body }
        guard answer.status == 400, let said = ErrorBody.message(answer.body) else {
            throw CommandFailure(exitCode: 1, message: explain(Answer(status: answer.status, body: answer.body)))
        }
        // What is wrong with the file: each line of it on one of its own.
        let faults = Quoting.cut(said, scalars: 4000).replacing("; line ", with: "\n  line ")
        throw CommandFailure(exitCode: 1, message: "the file was not taken:\n  \(faults)")
    }

    /// Gets one from some byte on. Its answer is the head alone where the download took the body.
    func download(_ download: BatchDownload, _ path: String) throws(WebError) -> WebAnswer {
        var request = request("GET", path)
        if download.count > 0 { request.fields.append((name: "Range", value: "bytes=\(download.count)-")) }
        request.sink = download
        request.timeoutSeconds = Self.fileSeconds
        request.stallSeconds = Self.stallSeconds
        return try Calls.send(request)
    }
}
