import APITypes
import Base
import CLinux
import CommandLine
import Configuration
import Glibc
import OperatingSystem
import Transport

/// `meshnode batch submit|ask|retry|status|list|watch|cancel|delete`: manages batches through the OpenAI routes of any node.
package enum BatchCommand {
    private static let path = "/v1/batches"

    private struct File: Decodable {
        var id: String
        /// Nil for a table.
        var endpoint: String?
    }

    private struct Batches: Decodable { var data: [BatchObject] }

    package static func submit(_ invocation: Invocation) throws(CommandFailure) {
        let metadata = try metadata(invocation.list(.batchMetadata))
        let table = try TableRequest.forSubmit(invocation)
        guard table != nil || invocation.more.isEmpty else {
            throw CommandFailure(
                exitCode: 2, message: "batch submit: several files must be the parts of a table, which needs --model")
        }
        let client = try NodeClient(invocation)
        let paths = [invocation.positional(CommandSpecification.batchInput) ?? "-"] + invocation.more
        let uploads = try paths.map { (path) throws(CommandFailure) in try BatchUpload(path, isTable: table != nil) }
        var files: [File] = []
        // A batch has its own copy of a table.
        defer {
            for file in files where table != nil {
                _ = try? client.fetch("/v1/files/\(percentEncoded(file.id))", method: "DELETE")
            }
        }
        for upload in uploads {
            let uploaded = try client.upload(upload, to: "/v1/files", dataClasses: invocation.list(.dataClass) ?? [])
            files.append(try decode(File.self, uploaded))
        }
        let file = files[0]
        let endpoint = invocation.text(.batchEndpoint) ?? file.endpoint ?? "/v1/chat/completions"
        var request = WireValue.members([
            "input_file_id": .string(file.id), "endpoint": .string(endpoint), "completion_window": .string("24h"),
        ])
        if let metadata { request = request.with("metadata", .dictionary(metadata.map { WirePair($0, .string($1)) })) }
        if var table {
            if files.count > 1 { table = table.with("more_file_ids", .list(files.dropFirst().map { .string($0.id) })) }
            let review = TableReview(client: client, fileID: file.id, timeoutSeconds: tableTimeoutSeconds)
            request = request.with("table", try review.settle(table))
        }
        try report(try create(request, at: path, client, invocation), client, invocation)
    }

    package static func retry(_ invocation: Invocation) throws(CommandFailure) {
        let client = try NodeClient(invocation)
        try report(
            try create(TableRequest.forRetry(invocation), at: path(of: invocation) + "/retry", client, invocation), client,
            invocation)
    }

    package static func ask(_ invocation: Invocation) throws(CommandFailure) {
        guard invocation.text(.tableModel) != nil, let table = try TableRequest.forSubmit(invocation) else {
            throw CommandFailure(exitCode: 2, message: "batch ask needs --model; meshnode models lists them")
        }
        let client = try NodeClient(invocation)
        let earlier = try decode(BatchObject.self, try client.get(path(of: invocation)))
        if earlier.mesh.table?.partial == true {
            Output.note("that batch has only some rows of its file; to ask all of them, submit the file")
        }
        try TableReview(client: client, fileID: earlier.id, timeoutSeconds: tableTimeoutSeconds).describeQuestion(table)
        let request = WireValue.members([
            "input_file_id": .string(earlier.id), "endpoint": .string("/v1/chat/completions"),
            "completion_window": .string("24h"), "table": table,
        ])
        try report(try create(request, at: path, client, invocation), client, invocation)
    }

    /// How long a node may take to go through a large table.
    private static let tableTimeoutSeconds = 900.0

    /// Returns the new batch.
    private static func create(_ body: WireValue, at path: String, _ client: NodeClient, _ invocation: Invocation)
        throws(CommandFailure) -> [UInt8]
    {
        var request = client.request("POST", path)
        request.body = body.json
        request.timeoutSeconds = tableTimeoutSeconds
        request.fields.append((name: "Content-Type", value: "application/json"))
        request.fields += (invocation.list(.dataClass) ?? []).map { (name: "Mesh-Data-Class", value: $0) }
        if invocation.flag(.anyVariant) { request.fields.append((name: "Mesh-Require", value: "variant=any")) }
        if let project = invocation.text(.project) { request.fields.append((name: "OpenAI-Project", value: project)) }
        let response = try client.send(request)
        guard (200..<300).contains(response.status) else {
            throw CommandFailure(exitCode: 1, message: client.explain(response))
        }
        return response.body
    }

    private static func report(_ body: [UInt8], _ client: NodeClient, _ invocation: Invocation) throws(CommandFailure) {
        let batch = try decode(BatchObject.self, body)
        guard invocation.flag(.watch) else {
            if invocation.flag(.json) { return Output.writeLine(body) }
            return Output.write("\(Quoting.cut(batch.id, scalars: 200))\n")
        }
        Output.note("batch \(Quoting.cut(batch.id, scalars: 200)); it keeps running if you exit")
        try BatchWatch(client: client, id: batch.id, asJSON: invocation.flag(.json)).run()
    }

    private static func metadata(_ pairs: [String]?) throws(CommandFailure) -> [String: String]? {
        guard let pairs else { return nil }
        var metadata: [String: String] = [:]
        for pair in pairs {
            guard let separator = pair.firstIndex(of: "="), separator != pair.startIndex else {
                throw CommandFailure(
                    exitCode: 2, message: "batch submit: --metadata must be KEY=VALUE, not \(Quoting.excerpt(pair))")
            }
            metadata[String(pair[..<separator])] = String(pair[pair.index(after: separator)...])
        }
        return metadata
    }

    package static func status(_ invocation: Invocation) throws(CommandFailure) {
        let client = try NodeClient(invocation)
        let body = try client.get(path(of: invocation))
        guard let batch = try? WireJSON.parse(body), let mesh = batch["mesh"], mesh["table"] != nil,
            let summary = try summary(client, invocation)
        else { return try show(body, invocation) }
        if invocation.flag(.json) { return Output.writeLine(batch.with("mesh", mesh.with("summary", summary)).json) }
        try show(body, invocation)
        Output.write("\n" + Quoting.paragraphs(summary["methods"]?.text ?? ""))
    }

    /// Returns nil, with a note, if the results have expired.
    private static func summary(_ client: NodeClient, _ invocation: Invocation) throws(CommandFailure) -> WireValue? {
        var request = client.request("GET", path(of: invocation) + "/summary")
        request.timeoutSeconds = tableTimeoutSeconds
        let response = try client.send(request)
        guard response.status == 200 else {
            Output.note("what was asked cannot be shown: \(client.explain(response))")
            return nil
        }
        return try? WireJSON.parse(response.body, limits: ParseLimits(bytes: response.body.count))
    }

    package static func cancel(_ invocation: Invocation) throws(CommandFailure) {
        try show(try NodeClient(invocation).get(path(of: invocation) + "/cancel", method: "POST"), invocation)
    }

    package static func delete(_ invocation: Invocation) throws(CommandFailure) {
        let body = try NodeClient(invocation).get(path(of: invocation), method: "DELETE")
        if invocation.flag(.json) { return Output.writeLine(body) }
        Output.write("deleted \(Quoting.cut(invocation.positional(CommandSpecification.batch) ?? "", scalars: 200))\n")
    }

    package static func watch(_ invocation: Invocation) throws(CommandFailure) {
        let id = invocation.positional(CommandSpecification.batch) ?? ""
        try BatchWatch(client: try NodeClient(invocation), id: id, asJSON: invocation.flag(.json)).run()
    }

    package static func list(_ invocation: Invocation) throws(CommandFailure) {
        let body = try NodeClient(invocation).get("\(path)?limit=\(invocation.integer(.batchLimit) ?? 20)")
        if invocation.flag(.json) { return Output.writeLine(body) }
        var table = Table(["ID", "STATUS", "LINES", "DONE", "FAILED", "ENDPOINT", "CREATED"])
        for batch in try decode(Batches.self, body).data {
            table.add([
                batch.id, batch.status.rawValue, "\(batch.total)", "\(batch.done)", "\(batch.failed)",
                batch.endpoint, Timestamp.text(seconds: batch.created_at),
            ])
        }
        Output.write(
            table.isEmpty
                ? "you have no batches on this node; batches are listed by the node that created them\n" : table.text)
    }

    static func path(of id: String) -> String { "\(path)/\(percentEncoded(id))" }

    private static func path(of invocation: Invocation) -> String {
        path(of: invocation.positional(CommandSpecification.batch) ?? "")
    }

    private static func show(_ body: [UInt8], _ invocation: Invocation) throws(CommandFailure) {
        if invocation.flag(.json) { return Output.writeLine(body) }
        let batch = try decode(BatchObject.self, body)
        Output.write(([batch.line] + batch.errorLines.map { "  \($0)" }).joined(separator: "\n") + "\n")
    }
}

/// Follows a batch until it finishes, across node restarts. Updates one line in place on a terminal; prints successive lines otherwise.
struct BatchWatch {
    let client: NodeClient
    let id: String
    let asJSON: Bool
    private let progress = ProgressLine("batch")

    private static let pollIntervalSeconds: UInt32 = 1
    /// How long to wait for an unreachable node.
    private static let maximumOutageSeconds: UInt64 = 1800
    /// Minimum interval between printed lines while only the numbers change.
    private static let printIntervalSeconds: UInt64 = 10

    /// - Throws: a failure with exit code 1 if not every line succeeded, or if the node does not come back.
    func run() throws(CommandFailure) {
        var lastPrinted = ""
        var lastPhase = ""
        var lastPrintedAt: UInt64 = 0
        while true {
            let body = try pollBatch()
            let batch = try decode(BatchObject.self, body)
            let now = mesh_monotonic_ns() / 1_000_000_000
            let text = asJSON ? String(decoding: body, as: UTF8.self) : batch.line
            if progress.isVisible, !asJSON {
                progress.show(batch.bar)
            } else if text != lastPrinted,
                batch.phase != lastPhase || batch.status.isFinal || now >= lastPrintedAt + Self.printIntervalSeconds
            {
                Output.write(text + "\n")
                lastPrinted = text
                lastPhase = batch.phase
                lastPrintedAt = now
            }
            guard batch.status.isFinal else {
                sleep(Self.pollIntervalSeconds)
                continue
            }
            if progress.isVisible, !asJSON {
                progress.clear()
                Output.write(batch.line + "\n")
            }
            if let failureSummary = batch.failureSummary { throw CommandFailure(exitCode: 1, message: failureSummary) }
            return
        }
    }

    /// Fetches the current batch object, waiting if the node is unavailable.
    private func pollBatch() throws(CommandFailure) -> [UInt8] {
        let startedAt = mesh_monotonic_ns() / 1_000_000_000
        var didReportProblem = false
        while true {
            var problem = ""
            var response: WebResponse?
            do throws(CommandFailure) { response = try client.fetch(BatchCommand.path(of: id)) } catch {
                problem = error.message
            }
            if let response {
                if (200..<300).contains(response.status) { return response.body }
                problem = client.explain(response)
                // Retry only transient errors.
                guard response.status >= 500 || response.status == 429 else {
                    throw CommandFailure(exitCode: 1, message: problem)
                }
            }
            guard mesh_monotonic_ns() / 1_000_000_000 < startedAt + Self.maximumOutageSeconds else {
                throw CommandFailure(exitCode: 1, message: "\(problem); the batch continues without this command")
            }
            if !didReportProblem { Output.note("\(problem); waiting for it") }
            didReportProblem = true
            sleep(Self.pollIntervalSeconds)
        }
    }
}
