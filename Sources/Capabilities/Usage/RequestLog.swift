import API
import APITypes
import Base
import Configuration
import Gossip
import LocalModels
import OperatingSystem
import Routing
import Trust

/// Logs one line for each inference request that entered or ran at this node, off the request path.
///
/// The request ID is the same at all nodes involved. Lines contain no prompt or response, and name the user only as configured.
package final class RequestLog: Sendable {
    private struct State {
        var configuration: LogConfiguration
        var refusals: [RefusedRequest] = []
        var isScheduled = false
        /// Number of rejected requests that did not fit in the queue.
        var dropped = 0
    }

    /// Maximum number of queued lines, in case the log's reader is slow or stalled.
    static let maxQueuedLines = 16_384
    private static let batchDelayMilliseconds = 50

    private let me: NodeID
    private let log: Logger
    private let records = WriteQueue<RequestRecord>(limit: maxQueuedLines)
    private let state: Locked<State>
    /// A cache of the name digests of recent users.
    private let names = Locked<[String: String]>([:])
    private static let maxCachedNames = 1024

    init(_ configuration: LogConfiguration, me: NodeID, log: Logger) {
        state = Locked(State(configuration: configuration))
        self.me = me
        self.log = log
    }

    /// Applies a new configuration.
    func adopt(_ configuration: LogConfiguration) {
        state.withLock { $0.configuration = configuration }
        names.withLock { $0.removeAll() }
    }

    /// Queues finished requests for logging. Never blocks.
    func take(_ records: [RequestRecord]) {
        guard log.level <= .info, state.withLock({ $0.configuration.requests != .none }) else { return }
        _ = self.records.put(records)
        scheduleWrite()
    }

    /// Queues a request that was rejected before routing. Never blocks.
    package func take(_ refusal: RefusedRequest) {
        guard log.level <= .info else { return }
        state.withLock { state in
            guard state.configuration.requests != .none else { return }
            if state.refusals.count < Self.maxQueuedLines { state.refusals.append(refusal) } else { state.dropped += 1 }
        }
        scheduleWrite()
    }

    private func scheduleWrite() {
        let isScheduled = state.withLock { state in
            defer { state.isScheduled = true }
            return state.isScheduled
        }
        if !isScheduled { Task { await write() } }
    }

    private func write() async {
        repeat {
            try? await Task.sleep(for: .milliseconds(Self.batchDelayMilliseconds))
            flush()
        } while !stopIfEmpty()
    }

    private func stopIfEmpty() -> Bool {
        state.withLock { state in
            if state.refusals.isEmpty, records.counts.held == 0 { state.isScheduled = false }
            return !state.isScheduled
        }
    }

    /// Writes all queued lines.
    func flush() {
        let (configuration, refusals, dropped) = state.withLock { state in
            defer { (state.refusals, state.dropped) = ([], 0) }
            return (state.configuration, state.refusals, state.dropped)
        }
        let users = configuration.users
        log.info("request", refusals) { write($0, users, $1, &$2) }
        let lost = dropped + Int(records.takeDropped())
        while let group = records.take() {
            var fields = LabelMemo<String>()
            let lines = configuration.requests == .all ? group : group.filter(\.labels.values.hasFailed)
            log.info("request", lines) { write($0, users, &fields, $1, &$2) }
        }
        if lost > 0 { log.warning("the log cannot keep up: the lines of \(lost) requests were dropped") }
    }

    // MARK: Fields

    private func write(
        _ refusal: RefusedRequest, _ users: LogConfiguration.Users, _ line: LogLine, _ text: inout TextBuffer
    ) {
        line.add("requestId", refusal.requestID, &text)
        if let user = name(refusal.user, users) { line.add("user", user, &text) }
        line.add("route", refusal.route.name, &text)
        line.add("status", refusal.status, &text)
        line.add("milliseconds", refusal.milliseconds, &text)
    }

    /// - Parameter fields: the formatted fields of labels.
    private func write(
        _ record: RequestRecord, _ users: LogConfiguration.Users, _ fields: inout LabelMemo<String>, _ line: LogLine,
        _ text: inout TextBuffer
    ) {
        line.add("requestId", record.id, &text)
        text.append(fields.value(for: record.labels) { self.fields(of: $0, users, line) })
        if let first = record.firstTokenMilliseconds { line.add("firstTokenMilliseconds", first, &text) }
        line.add("milliseconds", record.milliseconds, &text)
        line.add("inputTokens", record.tokens.input, &text)
        line.add("outputTokens", record.tokens.output, &text)
    }

    private func fields(of labels: borrowing RequestLabels, _ users: LogConfiguration.Users, _ line: LogLine) -> String {
        var text = TextBuffer()
        if let user = name(labels.user, users) { line.add("user", user, &text) }
        line.add("route", labels.route.name, &text)
        line.add("model", labels.model, &text)
        if labels.entry != me { line.add("entry", labels.entry.description, &text) }
        if let server = labels.server { line.add("server", server.description, &text) }
        line.add("status", labels.status, &text)
        line.add("outcome", labels.outcome.rawValue, &text)
        return text.text
    }

    private func name(_ user: String?, _ users: LogConfiguration.Users) -> String? {
        guard let user, !user.isEmpty else { return nil }
        switch users {
        case .none: return nil
        case .name: return user
        case .digest:
            return names.withLock { names in
                if let known = names[user] { return known }
                if names.count >= Self.maxCachedNames { names.removeAll() }
                let computed = Self.digest(of: user)
                names[user] = computed
                return computed
            }
        }
    }

    /// A prefix of the name's SHA-256. To find a user's lines, compute it with `printf %s NAME | sha256sum`.
    private static func digest(of user: String) -> String {
        String(Digest.hex(Digest.sha256(Array(user.utf8))).prefix(12))
    }
}
