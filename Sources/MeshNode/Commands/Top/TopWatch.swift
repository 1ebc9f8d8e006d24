import API
import Base
import CLinux
import Glibc
import Storage
import Transport

/// Reads a node again and again, beside whoever draws what came of it.
final class TopWatch: Sendable {
    /// What there is to draw.
    struct Picture: Sendable {
        /// Rises with each change.
        var number = 0
        var frame: TopFrame?
        /// What happened last, the newest at the end.
        var latest: [NodeEvent] = []
        /// Why the frame is an old one.
        var problem: String?
    }

    private struct State {
        var samples: [TopSample]
        var picture = Picture()
        var findings: (all: [Finding], at: Double) = ([], -.infinity)
    }

    private let client: NodeClient
    private let pauseSeconds: Double
    /// From which the node's books are summed: RFC 3339.
    private let since: String
    private let state: Locked<State>

    /// Rates are of the time between this many samples.
    private static let samplesKept = 6
    private static let eventsKept = 10
    /// All nodes are asked for them.
    private static let findingsSeconds = 15.0
    /// Requests that began earlier count as none when they end.
    private static let longestRequestSeconds: Int64 = 3600

    /// - Throws: where the node does not answer, or does not let this user look.
    init(_ client: NodeClient, pauseSeconds: Double) throws(CommandFailure) {
        self.client = client
        self.pauseSeconds = pauseSeconds
        since = Timestamp.text(seconds: Int64(mesh_realtime_ns() / 1_000_000_000) - Self.longestRequestSeconds)
        state = Locked(State(samples: [try Self.sample(client, since: since)]))
    }

    var picture: Picture { state.withLock { $0.picture } }

    func start() {
        startThread(name: "top") { [self] in
            while true {
                pause()
                look()
            }
        }
        startThread(name: "events") { [self] in
            let stream = EventStream(after: 0) { [self] event in
                if event.id != nil { note(event) }
                return true
            }
            while true {
                // What is wrong with the node is said by the other thread.
                _ = try? stream.listen(to: client, follows: true)
                pause()
            }
        }
    }

    func pause() { usleep(useconds_t(pauseSeconds * 1e6)) }

    /// Takes one more sample, and makes a frame of it and those before.
    func look() {
        do throws(CommandFailure) {
            let sample = try Self.sample(client, since: since)
            if sample.at - state.withLock({ $0.findings.at }) > Self.findingsSeconds {
                let findings = try StatusCommand.findings(client)
                state.withLock { $0.findings = (findings, sample.at) }
            }
            state.withLock { state in
                state.picture.frame = TopFrame(state.samples[0], sample)
                state.picture.frame?.findings = state.findings.all
                state.samples = Array((state.samples + [sample]).suffix(Self.samplesKept))
                state.picture.problem = nil
                state.picture.number += 1
            }
        } catch {
            state.withLock { state in
                state.picture.problem = error.message
                state.picture.number += 1
            }
        }
    }

    private func note(_ event: NodeEvent) {
        state.withLock { state in
            state.picture.latest = Array((state.picture.latest + [event]).suffix(Self.eventsKept))
            state.picture.number += 1
        }
    }

    private static func sample(_ client: NodeClient, since: String) throws(CommandFailure) -> TopSample {
        let load = try decode(LoadAnswer.self, client.get("/mesh/load"))
        let used = try UsageTable.fetch("/mesh/usage", by: [.model, .site], "&since=\(since)", from: client)
        var sums: [TopSample.Place: TopSample.Sums] = [:]
        for row in used.rows {
            let place = TopSample.Place(model: row.names["model"] ?? "-", site: row.names["site"] ?? "-")
            sums[place] = TopSample.Sums(requests: row.requests, failures: row.failures, tokens: row.outputTokens)
        }
        return TopSample(at: Double(mesh_monotonic_ns()) / 1e9, load: load, sums: sums)
    }
}
