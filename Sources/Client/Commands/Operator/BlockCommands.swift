import Base
import Configuration
import Host

/// `meshnode block`, `unblock`, `blocks` and `isolate`: restrictions that an operator applies to one node, with immediate effect.
package enum BlockCommands {
    private static let path = "/mesh/blocks"

    private struct BlockRequest: Encodable {
        var kind: String?
        var subject: String?
        var isolated: Bool?
        var reason: String?
        var seconds: Int?
    }

    struct Entry: Decodable {
        var id: String
        var kind: String
        var subject: String
        var reason: String
        var by: String
        var at: String
        var until: String?
    }

    private struct Entries: Decodable {
        var isolated: Bool
        var blocks: [Entry]
    }

    package static func block(_ invocation: Invocation) throws(CommandFailure) {
        let request = BlockRequest(
            kind: invocation.positional(CommandSpecification.blockKind),
            subject: invocation.positional(CommandSpecification.blockSubject),
            reason: try reason(invocation, "block"), seconds: try seconds(invocation, "block"))
        let body = try NodeClient(invocation).post(path, request)
        try show(body, invocation, "blocked")
    }

    package static func isolate(_ invocation: Invocation) throws(CommandFailure) {
        var request = BlockRequest(isolated: !invocation.flag(.off))
        if !invocation.flag(.off) {
            request.reason = try reason(invocation, "isolate")
            request.seconds = try seconds(invocation, "isolate")
        }
        let body = try NodeClient(invocation).post("/mesh/isolate", request)
        if invocation.flag(.off), !invocation.flag(.json) { return Output.write("no longer isolated\n") }
        try show(body, invocation, "isolated")
    }

    package static func unblock(_ invocation: Invocation) throws(CommandFailure) {
        let client = try NodeClient(invocation)
        let idOrKind = invocation.positional(CommandSpecification.blockOrKind) ?? ""
        var id = idOrKind
        if let subject = invocation.positional(CommandSpecification.unblockSubject) {
            let active = try decode(Entries.self, client.get(path)).blocks
            guard let block = active.first(where: { $0.kind == idOrKind && $0.subject.lowercased() == subject.lowercased() })
            else {
                throw CommandFailure(
                    exitCode: 1, message: "no block on \(Quoting.cut(idOrKind)) \(Quoting.cut(subject)) is active there")
            }
            id = block.id
        }
        let body = try client.get("\(path)/\(percentEncoded(id))", method: "DELETE")
        try show(body, invocation, "unblocked")
    }

    package static func list(_ invocation: Invocation) throws(CommandFailure) {
        let body = try NodeClient(invocation).get(path)
        if invocation.flag(.json) { return Output.writeLine(body) }
        let active = try decode(Entries.self, body)
        var table = Table(["ID", "KIND", "SUBJECT", "SINCE", "UNTIL", "BY", "REASON"])
        for block in active.blocks {
            table.add([
                block.id, block.kind, block.subject.isEmpty ? "-" : block.subject, block.at, block.until ?? "-", block.by,
                block.reason,
            ])
        }
        Output.write(table.isEmpty ? "nothing is blocked\n" : table.text)
    }

    private static func show(_ body: [UInt8], _ invocation: Invocation, _ verb: String) throws(CommandFailure) {
        if invocation.flag(.json) { return Output.writeLine(body) }
        let block = try decode(Entry.self, body)
        let until = block.until.map { " until \(Quoting.cut($0))" } ?? ""
        let target = block.kind == "isolation" ? "" : " \(Quoting.cut(block.kind)) \(Quoting.cut(block.subject))"
        Output.write("\(verb)\(target)\(verb == "unblocked" ? "" : until) (block \(Quoting.cut(block.id)))\n")
    }

    private static func reason(_ invocation: Invocation, _ command: String) throws(CommandFailure) -> String {
        guard let reason = invocation.text(.blockReason) else {
            throw CommandFailure(
                exitCode: 2, message: "\(command): --reason TEXT is missing: the reason, shown to other operators")
        }
        return reason
    }

    private static func seconds(_ invocation: Invocation, _ command: String) throws(CommandFailure) -> Int? {
        guard let text = invocation.text(.duration) else { return nil }
        guard let seconds = DurationArgument.seconds(text) else {
            throw CommandFailure(
                exitCode: 2,
                message: "\(command): --for: found \(Quoting.excerpt(text)); allowed: such as 90s, 30m, 2h or 7d")
        }
        return seconds
    }
}

/// Parses durations as users type them.
enum DurationArgument {
    /// Parses `90s`, `30m`, `2h` or `7d`. Returns nil for anything else, for zero, and for more than ten years.
    static func seconds(_ text: String) -> Int? {
        Lifetime.seconds(text, maximumDigits: 9).flatMap { $0 <= 315_360_000 ? Int($0) : nil }
    }
}
