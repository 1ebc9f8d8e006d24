import Base
import CLinux
import Glibc
import Transport

/// `meshnode events`: what happened in the mesh, a line each; with `--follow` what happens, over restarts of the node.
enum EventsCommand {
    /// Between two attempts to go on, in seconds.
    private static let (shortestPause, longestPause): (UInt32, UInt32) = (1, 16)

    static func run(_ invocation: Invocation) throws(CommandFailure) {
        Signals.unblock()
        let client = try NodeClient(invocation)
        let filter = EventFilter(
            kinds: invocation.list(.eventKind),
            since: invocation.text(.eventsSince).flatMap { Lifetime.seconds($0) }.map {
                Int64(mesh_realtime_ns() / 1_000_000_000) - $0
            })
        let (asJSON, palette) = (invocation.flag(.json), Palette.output)
        let stream = EventStream(after: UInt64(invocation.integer(.afterEvent) ?? 0)) { event in
            if filter.takes(event) { Output.write((asJSON ? event.json : event.text(palette)) + "\n") }
            return true
        }
        let follows = invocation.flag(.follow)
        var pause = shortestPause
        var (hasListened, isNoted) = (false, false)
        while true {
            let before = stream.last
            let problem = try listen(stream, client, follows: follows, isFirst: !hasListened)
            guard follows else { return }
            hasListened = true
            if stream.last > before { (pause, isNoted) = (shortestPause, false) }
            if let problem, !isNoted {
                Output.note("\(problem); going on behind event \(stream.last) as soon as that can be done")
                isNoted = true
            }
            sleep(pause)
            pause = min(pause * 2, longestPause)
        }
    }

    /// - Returns: what broke the stream off; nil: it came to its end.
    /// - Throws: what another attempt would not change; the first time, whatever it is.
    private static func listen(
        _ stream: EventStream, _ client: NodeClient, follows: Bool, isFirst: Bool
    ) throws(CommandFailure) -> String? {
        do throws(WebError) {
            let answer = try stream.listen(to: client, follows: follows)
            if answer.status == 200 { return nil }
            let problem = client.explain(answer)
            guard !isFirst, answer.status >= 500 || answer.status == 429 else {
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
    /// nil: all.
    var kinds: [String]?
    /// Seconds since 1970.
    var since: Int64?

    func takes(_ event: NodeEvent) -> Bool {
        // Of what was left out nobody knows the kind.
        guard event.id != nil else { return kinds == nil }
        if let kinds, !kinds.contains(event.kind) { return false }
        guard let since else { return true }
        return event.fields?.at.flatMap { Timestamp.seconds($0) }.map { $0 >= since } ?? false
    }
}
