import APITypes
import Base
import CLinux
import CommandLine
import Configuration
import Findings
import Glibc
import OperatingSystem
import Storage
import Transport

/// `meshnode top`: shows each model's load. Redraws in place on a terminal; prints successive frames otherwise.
package enum TopCommand {
    /// Polling interval for key presses and signals.
    private static let tickMilliseconds = 50

    package static func run(_ invocation: Invocation) throws(CommandFailure) {
        let client = try NodeClient(invocation)
        let poller = try TopPoller(client, intervalSeconds: invocation.number(.pause) ?? 2)
        let isOnce = invocation.flag(.once)
        if isOnce || invocation.flag(.json) || isatty(1) == 0 {
            return try write(poller, client, isOnce: isOnce, asJSON: invocation.flag(.json))
        }
        guard let screen = Screen() else { return try write(poller, client, isOnce: false, asJSON: false) }
        poller.start()
        let palette = Palette.output
        var drawnVersion = -1
        while true {
            if let signal = Signals.wait(milliseconds: tickMilliseconds), signal != SIGCHLD { return }
            if let key = screen.key(), key == UInt8(ascii: "q") || key == UInt8(ascii: "Q") { return }
            let snapshot = poller.snapshot
            guard snapshot.version != drawnVersion else { continue }
            drawnVersion = snapshot.version
            var lines = snapshot.frame?.lines(node: client.node, palette: palette) ?? ["\(client.node): loading…"]
            if let problem = snapshot.problem {
                lines.insert(palette.paint("this data is out of date: \(Quoting.cut(problem, scalars: 300))", .bad), at: 1)
            }
            screen.draw(
                lines + [""]
                    + snapshot.events.reversed().flatMap { $0.text(palette).split(separator: "\n").map(String.init) }
            )
        }
    }

    private static func write(
        _ poller: TopPoller, _ client: NodeClient, isOnce: Bool, asJSON: Bool
    ) throws(CommandFailure) {
        Signals.unblock()
        var isFirst = true
        while true {
            poller.pause()
            poller.takeSample()
            let snapshot = poller.snapshot
            if let problem = snapshot.problem {
                guard !isOnce else { throw CommandFailure(exitCode: 1, message: problem) }
                Output.note(problem)
            } else if let frame = snapshot.frame {
                let text = frame.lines(node: client.node, palette: .output).joined(separator: "\n") + "\n"
                Output.write(asJSON ? try encode(frame) : isFirst ? text : "\n" + text)
                isFirst = false
            }
            if isOnce { return }
        }
    }
}

/// Polls a node in the background, independently of rendering.
final class TopPoller: Sendable {
    /// The current data to display.
    struct Snapshot: Sendable {
        /// Incremented on every change.
        var version = 0
        var frame: TopFrame?
        /// Recent events, newest last.
        var events: [NodeEvent] = []
        /// The error that kept the frame from being refreshed, if any.
        var problem: String?
    }

    private struct State {
        var samples: [TopSample]
        var snapshot = Snapshot()
        var findings: (all: [Finding], at: Double) = ([], -.infinity)
    }

    private let client: NodeClient
    private let intervalSeconds: Double
    /// Start time of the usage query, in RFC 3339 format.
    private let since: String
    private let state: Locked<State>

    /// Number of samples over which rates are computed.
    private static let maxSamples = 6
    private static let maxEvents = 10
    /// Refresh interval for findings, which require a query to every node.
    private static let findingsSeconds = 15.0
    /// How far back the usage query reaches. Requests that started earlier are not counted when they finish.
    private static let longestRequestSeconds: Int64 = 3600

    /// - Throws: if the node does not respond or denies this user access.
    init(_ client: NodeClient, intervalSeconds: Double) throws(CommandFailure) {
        self.client = client
        self.intervalSeconds = intervalSeconds
        since = Timestamp.text(seconds: Int64(wallSeconds()) - Self.longestRequestSeconds)
        state = Locked(State(samples: [try Self.sample(client, since: since)]))
    }

    var snapshot: Snapshot { state.withLock { $0.snapshot } }

    func start() {
        startThread(name: "top") { [self] in
            while true {
                pause()
                takeSample()
            }
        }
        startThread(name: "events") { [self] in
            let stream = EventStream(after: 0) { [self] event in
                if event.id != nil { record(event) }
                return true
            }
            while true {
                // The other thread reports problems with the node.
                _ = try? stream.listen(to: client, follows: true)
                pause()
            }
        }
    }

    func pause() { usleep(useconds_t(intervalSeconds * 1e6)) }

    /// Takes a sample and computes a frame from it and the earlier samples.
    func takeSample() {
        do throws(CommandFailure) {
            let sample = try Self.sample(client, since: since)
            if sample.at - state.withLock({ $0.findings.at }) > Self.findingsSeconds {
                let findings = try StatusCommand.findings(client)
                state.withLock { $0.findings = (findings, sample.at) }
            }
            state.withLock { state in
                state.snapshot.frame = TopFrame(state.samples[0], sample)
                state.snapshot.frame?.findings = state.findings.all
                state.samples = Array((state.samples + [sample]).suffix(Self.maxSamples))
                state.snapshot.problem = nil
                state.snapshot.version += 1
            }
        } catch {
            state.withLock { state in
                state.snapshot.problem = error.message
                state.snapshot.version += 1
            }
        }
    }

    private func record(_ event: NodeEvent) {
        state.withLock { state in
            state.snapshot.events = Array((state.snapshot.events + [event]).suffix(Self.maxEvents))
            state.snapshot.version += 1
        }
    }

    private static func sample(_ client: NodeClient, since: String) throws(CommandFailure) -> TopSample {
        let load = try decode(LoadResponse.self, client.get("/mesh/load"))
        let usage = try UsageTable.fetch("/mesh/usage", by: [.model, .site], "&since=\(since)&partial=true", from: client)
        var counters: [TopSample.ModelSite: TopSample.Counters] = [:]
        for row in usage.rows {
            let key = TopSample.ModelSite(model: row.names["model"] ?? "-", site: row.names["site"] ?? "-")
            counters[key] = TopSample.Counters(requests: row.requests, failures: row.failures, tokens: row.outputTokens)
        }
        return TopSample(
            at: Double(mesh_monotonic_ns()) / 1e9, load: load, counters: counters, replicasAway: usage.replicasAway)
    }
}
