import Base
import CommandLine
import Configuration
import Glibc
import OperatingSystem
import Transport

/// `meshnode events`: prints mesh events, one per line. With `--follow`, streams new events across node restarts.
package enum EventsCommand {
    package static func run(_ invocation: Invocation) throws(CommandFailure) {
        let client = try NodeClient(invocation)
        let filter = EventFilter(
            kinds: invocation.list(.eventKind),
            since: invocation.text(.eventsSince).flatMap { Lifetime.seconds($0) }.map { Int64(wallSeconds()) - $0 })
        let (asJSON, palette) = (invocation.flag(.json), Palette.output)
        let stream = EventStream(after: UInt64(invocation.integer(.afterEvent) ?? 0)) { event in
            if filter.matches(event) { Output.write((asJSON ? event.json : event.text(palette)) + "\n") }
            return true
        }
        let follows = invocation.flag(.follow)
        var backoffSeconds = Backoff<UInt32>(first: 1, limit: 16)
        var (hasListened, didReportProblem) = (false, false)
        while true {
            let before = stream.last
            let problem = try listen(stream, client, follows: follows, isFirst: !hasListened)
            guard follows else { return }
            hasListened = true
            if stream.last > before {
                backoffSeconds.reset()
                didReportProblem = false
            }
            if let problem, !didReportProblem {
                Output.note("\(problem); will resume after event \(stream.last) as soon as possible")
                didReportProblem = true
            }
            sleep(backoffSeconds.next())
        }
    }

    /// - Returns: the error that interrupted the stream, or nil if it ended normally.
    /// - Throws: errors that a retry cannot fix and, on the first attempt, any failure to open the stream.
    private static func listen(
        _ stream: EventStream, _ client: NodeClient, follows: Bool, isFirst: Bool
    ) throws(CommandFailure) -> String? {
        do throws(WebError) {
            let response = try stream.listen(to: client, follows: follows)
            if response.status == 200 { return nil }
            let problem = client.explain(response)
            guard !isFirst, response.status >= 500 || response.status == 429 else {
                throw WebError(.badURL, problem, mayHaveArrived: true)
            }
            return problem
        } catch {
            if error.code == .badURL { throw CommandFailure(exitCode: 1, message: error.message) }
            if isFirst, error.code != .timedOut, error.code != .broken {
                throw CommandFailure(exitCode: 1, message: "cannot reach \(client.node): \(error.message)")
            }
            guard follows else { throw CommandFailure(exitCode: 1, message: error.message) }
            return error.message
        }
    }
}

/// Which events are shown.
struct EventFilter: Sendable {
    /// The kinds to show, or nil for all.
    var kinds: [String]?
    /// The earliest time to show, in seconds since 1970.
    var since: Int64?

    func matches(_ event: NodeEvent) -> Bool {
        // The kinds of dropped events are unknown.
        guard event.id != nil else { return kinds == nil }
        if let kinds, !kinds.contains(event.kind) { return false }
        guard let since else { return true }
        return event.fields?.at.flatMap { Timestamp.seconds($0) }.map { $0 >= since } ?? false
    }
}

/// The fields of `data`, across all event kinds.
struct EventData: Decodable {
    var at: String?
    var site: String?
    var node: String?
    var state: String?
    var was: String?
    var draining: Bool?
    var model: String?
    var batch: String?
    var lines: Int?
    var done: Int?
    var waiting: String?
    var requestId: String?
    var reason: String?
    var tries: Int?
    var outcome: String?
    var expires: String?
    var sequence: UInt64?
    var kind: String?
    var detail: String?
}

extension NodeEvent {
    var fields: EventData? { JSONCoding.decode(EventData.self, data.utf8) }

    /// One line of JSON.
    var json: String {
        guard let id else { return "{\"leftOut\":\(droppedCount)}" }
        return "{\"id\":\(id),\"event\":\(Quoting.json(kind)),\"data\":\(data)}"
    }

    /// One human-readable line.
    func text(_ palette: Palette) -> String {
        guard id != nil else { return palette.paint("\(droppedCount) more, not shown", .faint) }
        guard let fields else { return "\(Quoting.cut(kind)) \(Quoting.cut(data, scalars: 200))" }
        let name = kind.padded(to: 11)
        let (description, style) = describe(fields)
        let indent = (fields.at ?? "-").count + name.count + 3
        let lines = description.wrapped(at: Width.columns.map { $0 - indent }).map { palette.paint($0, style) }
        return "\(palette.paint(fields.at ?? "-", .faint))  \(Quoting.cut(name)) "
            + lines.joined(separator: "\n" + "".padded(to: indent))
    }

    private func describe(_ fields: EventData) -> (String, TextStyle?) {
        // Sanitize untrusted text so that it cannot move the cursor.
        func clean(_ text: String?) -> String { Quoting.cut(text ?? "-", scalars: 200) }
        let node = "\(clean(fields.site))/\(clean(fields.node))"
        let was = fields.was.map { ", it was \(clean($0))" } ?? ""
        switch kind {
        case "node":
            guard let state = fields.state else { return ("\(node) is forgotten\(was)", .faint) }
            let displayState = fields.draining == true ? "draining" : state
            return (
                "\(node) is \(clean(state))\(fields.draining == true ? ", draining" : "")\(was)",
                TextStyle(state: displayState)
            )
        case "model":
            guard let state = fields.state else {
                return ("\(clean(fields.model)) is no longer offered at \(node)", .faint)
            }
            return ("\(clean(fields.model)) is \(clean(state)) at \(node)\(was)", TextStyle(state: state))
        case "route":
            let place = fields.site.map { " by \(clean($0)) (\(clean(fields.reason)))" } ?? ""
            return (
                "\(clean(fields.requestId)) for \(clean(fields.model)): \(clean(fields.outcome))\(place)",
                TextStyle(state: fields.outcome ?? "")
            )
        case "batch":
            let lines = fields.lines.map { ", \(fields.done ?? 0) of \($0) lines" } ?? ""
            let wait = fields.waiting.map { ", waiting: \(clean($0))" } ?? ""
            return ("\(clean(fields.batch)) is \(clean(fields.state))\(lines)\(wait)", TextStyle(state: fields.state ?? ""))
        case "certificate": return ("\(node) has a new certificate, valid until \(clean(fields.expires))", nil)
        case "operator":
            let detail = fields.detail.map { ": \(clean($0))" } ?? ""
            return ("\(clean(fields.kind))\(detail) (audit log, entry \(fields.sequence ?? 0))", nil)
        default: return (clean(data), nil)
        }
    }
}
