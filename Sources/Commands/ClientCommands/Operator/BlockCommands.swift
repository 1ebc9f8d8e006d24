import APITypes
import Base
import CommandLine
import Configuration
import OperatingSystem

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

    package static func block(_ invocation: Invocation) throws(CommandFailure) {
        let request = BlockRequest(
            kind: invocation.positional(CommandSpecification.blockKind),
            subject: invocation.positional(CommandSpecification.blockSubject),
            reason: invocation.text(.requiredBlockReason), seconds: try seconds(invocation, "block"))
        let body = try NodeClient(invocation).post(path, request)
        guard !invocation.flag(.json), let block = JSONCoding.decode(BlockResponse.self, body), let warning = block.warning
        else {
            return try show(body, invocation, "blocked")
        }
        Output.note("warning: \(Quoting.cut(warning, scalars: 1000))")
        let end = block.until.map { Quoting.cut($0) } ?? "meshnode unblock lifts it"
        Output.write("block \(Quoting.cut(block.id)) matches nothing yet; it applies if that changes, until \(end)\n")
    }

    package static func isolate(_ invocation: Invocation) throws(CommandFailure) {
        var request = BlockRequest(isolated: !invocation.flag(.off))
        if !invocation.flag(.off) {
            request.reason = try isolationReason(invocation)
            request.seconds = try seconds(invocation, "isolate")
        }
        let client = try NodeClient(invocation)
        if invocation.flag(.off), !invocation.flag(.json) {
            let wasIsolated = try decode(BlockList.self, client.get(path)).isolated
            _ = try client.post("/mesh/isolate", request)
            return Output.write(wasIsolated ? "no longer isolated\n" : "the node was not isolated: nothing has changed\n")
        }
        let body = try client.post("/mesh/isolate", request)
        try show(body, invocation, "isolated")
    }

    package static func unblock(_ invocation: Invocation) throws(CommandFailure) {
        let client = try NodeClient(invocation)
        let idOrKind = invocation.positional(CommandSpecification.blockOrKind) ?? ""
        var id = idOrKind
        if let subject = invocation.positional(CommandSpecification.unblockSubject) {
            let active = try decode(BlockList.self, client.get(path)).blocks.filter { $0.kind == idOrKind }
            var found = active.first { $0.subject.lowercased() == subject.lowercased() }
            if found == nil, idOrKind == "key" {
                let named = try decode(KeyList.self, client.get("\(KeysCommand.path)?all=true")).data
                found = active.first { block in named.contains { $0.name == subject && $0.id == block.subject } }
            }
            guard let block = found else {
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
        let active = try decode(BlockList.self, body)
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
        let block = try decode(BlockResponse.self, body)
        let until = block.until.map { " until \(Quoting.cut($0))" } ?? ""
        let target = block.kind == "isolation" ? "" : " \(Quoting.cut(block.kind)) \(Quoting.cut(block.subject))"
        Output.write("\(verb)\(target)\(verb == "unblocked" ? "" : until) (block \(Quoting.cut(block.id)))\n")
    }

    private static func isolationReason(_ invocation: Invocation) throws(CommandFailure) -> String {
        guard let reason = invocation.text(.blockReason) else {
            throw CommandFailure(
                exitCode: 2, message: "isolate: --reason TEXT is missing: the reason, shown to other operators")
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
