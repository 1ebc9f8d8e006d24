import Base
import FoundationEssentials
import Glibc
import Transport

/// `meshnode batch submit|status|list|watch|cancel`: batches by OpenAI's routes, at any node.
enum BatchCommand {
    private static let path = "/v1/batches"

    private struct Order: Encodable {
        enum CodingKeys: String, CodingKey {
            case endpoint, metadata
            case inputFile = "input_file_id"
            case window = "completion_window"
        }
        var inputFile: String
        var endpoint: String
        var window = "24h"
        var metadata: [String: String]?
    }

    private struct File: Decodable { var id: String }
    private struct Batches: Decodable { var data: [BatchAnswer] }

    static func submit(_ invocation: Invocation) throws(CommandFailure) {
        Signals.unblock()
        let metadata = try metadata(invocation.list(.batchMetadata))
        let client = try NodeClient(invocation)
        let upload = try BatchUpload(invocation.positional(CommandSpecification.batchInput) ?? "-")
        let file = try decode(File.self, try client.upload(upload, to: "/v1/files"))
        let order = Order(
            inputFile: file.id, endpoint: invocation.text(.batchEndpoint) ?? upload.url ?? "/v1/chat/completions",
            metadata: metadata)
        let body = try client.get(path, method: "POST", json: Array(try encode(order).utf8))
        let batch = try decode(BatchAnswer.self, body)
        guard invocation.flag(.watch) else {
            return Output.write(
                invocation.flag(.json)
                    ? String(decoding: body, as: UTF8.self) + "\n" : "\(Quoting.cut(batch.id, scalars: 200))\n")
        }
        Output.note("batch \(Quoting.cut(batch.id, scalars: 200)); it goes on when you leave")
        try BatchWatch(client, batch.id, asJSON: invocation.flag(.json)).run()
    }

    private static func metadata(_ pairs: [String]?) throws(CommandFailure) -> [String: String]? {
        guard let pairs else { return nil }
        var metadata: [String: String] = [:]
        for pair in pairs {
            guard let mark = pair.firstIndex(of: "="), mark != pair.startIndex else {
                throw CommandFailure(
                    exitCode: 2, message: "batch submit: --metadata takes KEY=VALUE, not \(Quoting.excerpt(pair))")
            }
            metadata[String(pair[..<mark])] = String(pair[pair.index(after: mark)...])
        }
        return metadata
    }

    static func status(_ invocation: Invocation) throws(CommandFailure) {
        Signals.unblock()
        try show(try NodeClient(invocation).get(path(of: invocation)), invocation)
    }

    static func cancel(_ invocation: Invocation) throws(CommandFailure) {
        Signals.unblock()
        try show(try NodeClient(invocation).get(path(of: invocation) + "/cancel", method: "POST"), invocation)
    }

    static func watch(_ invocation: Invocation) throws(CommandFailure) {
        Signals.unblock()
        let id = invocation.positional(CommandSpecification.batch) ?? ""
        try BatchWatch(try NodeClient(invocation), id, asJSON: invocation.flag(.json)).run()
    }

    static func list(_ invocation: Invocation) throws(CommandFailure) {
        Signals.unblock()
        let body = try NodeClient(invocation).get("\(path)?limit=\(invocation.integer(.batchLimit) ?? 20)")
        if invocation.flag(.json) { return Output.write(String(decoding: body, as: UTF8.self) + "\n") }
        var table = Table(["ID", "STATUS", "LINES", "DONE", "FAILED", "ENDPOINT", "CREATED"])
        for batch in try decode(Batches.self, body).data {
            table.add([
                batch.id, batch.status, short(batch.counts?.total), "\(batch.done)", short(batch.counts?.failed),
                batch.endpoint ?? "-", batch.createdAt.map { Timestamp.text(seconds: $0) } ?? "-",
            ])
        }
        Output.write(
            table.isEmpty
                ? "no batches of yours are kept at this node; those made at another are listed there\n" : table.text)
    }

    static func path(of id: String) -> String { "\(path)/\(percentEncoded(id))" }

    private static func path(of invocation: Invocation) -> String {
        path(of: invocation.positional(CommandSpecification.batch) ?? "")
    }

    private static func show(_ body: [UInt8], _ invocation: Invocation) throws(CommandFailure) {
        if invocation.flag(.json) { return Output.write(String(decoding: body, as: UTF8.self) + "\n") }
        let batch = try decode(BatchAnswer.self, body)
        Output.write(([batch.line] + batch.faults.map { "  \($0)" }).joined(separator: "\n") + "\n")
    }
}
