import Base
import API
import Gossip
import Routing
import Trust

/// A line for each inference request that came to this node or ran here, written off the request's path.
///
/// The id is the same at all nodes that had part in it. Nothing of what was said is in it, and who asked only as the node's
/// configuration has it.
final class RequestLog: Sendable {
    private struct State {
        var configuration: LogConfiguration
        var refusals: [RefusedRequest] = []
        var isAwaited = false
        /// For which there was no room.
        var dropped = 0
    }

    /// Lines that wait to be written: whoever reads them is slow, or holds them up.
    static let held = 16_384
    private static let gatherMilliseconds = 50

    private let me: NodeID
    private let log: Logger
    private let records = WriteQueue<RequestRecord>(limit: held)
    private let state: Locked<State>
    /// How lines name the users that were there last.
    private let names = Locked<[String: String]>([:])
    private static let namesKept = 1024

    init(_ configuration: LogConfiguration, me: NodeID, log: Logger) {
        state = Locked(State(configuration: configuration))
        self.me = me
        self.log = log
    }

    /// Writes by other settings from now on.
    func adopt(_ configuration: LogConfiguration) {
        state.withLock { $0.configuration = configuration }
        names.withLock { $0.removeAll() }
    }

    /// Takes some that are over; never waits.
    func take(_ records: [RequestRecord]) {
        guard log.level <= .info, state.withLock({ $0.configuration.requests != .none }) else { return }
        _ = self.records.put(records)
        begin()
    }

    /// Takes one that was refused before it went anywhere; never waits.
    func take(_ refusal: RefusedRequest) {
        guard log.level <= .info else { return }
        state.withLock { state in
            guard state.configuration.requests != .none else { return }
            if state.refusals.count < Self.held { state.refusals.append(refusal) } else { state.dropped += 1 }
        }
        begin()
    }

    private func begin() {
        let isAwaited = state.withLock { state in
            defer { state.isAwaited = true }
            return state.isAwaited
        }
        if !isAwaited { Task { await write() } }
    }

    private func write() async {
        repeat {
            try? await Task.sleep(for: .milliseconds(Self.gatherMilliseconds))
            settle()
        } while !endsWait()
    }

    private func endsWait() -> Bool {
        state.withLock { state in
            if state.refusals.isEmpty, records.counts.held == 0 { state.isAwaited = false }
            return !state.isAwaited
        }
    }

    /// Writes all that waits.
    func settle() {
        let (configuration, refusals, dropped) = state.withLock { state in
            defer { (state.refusals, state.dropped) = ([], 0) }
            return (state.configuration, state.refusals, state.dropped)
        }
        let users = configuration.users
        log.info("request", refusals) { write($0, users, $1, &$2) }
        let lost = dropped + Int(records.takeDropped())
        var nodes = NodeNames()
        while let group = records.take() {
            let lines = configuration.requests == .all ? group : group.filter(\.hasFailed)
            log.info("request", lines) { write($0, users, &nodes, $1, &$2) }
        }
        if lost > 0 { log.warning("the log is written too slowly: the lines of \(lost) requests are lost") }
    }

    // MARK: What a line has

    private func write(
        _ refusal: RefusedRequest, _ users: LogConfiguration.Users, _ line: LogLine, _ text: inout TextBuffer
    ) {
        line.add("requestId", refusal.requestID, &text)
        if let user = name(refusal.user, users) { line.add("user", user, &text) }
        line.add("route", refusal.route.name, &text)
        line.add("status", refusal.status, &text)
        line.add("milliseconds", refusal.milliseconds, &text)
    }

    private func write(
        _ record: RequestRecord, _ users: LogConfiguration.Users, _ nodes: inout NodeNames, _ line: LogLine,
        _ text: inout TextBuffer
    ) {
        line.add("requestId", record.requestID, &text)
        if let user = name(record.user, users) { line.add("user", user, &text) }
        line.add("route", record.route.name, &text)
        line.add("model", record.model, &text)
        if record.entry != me { line.add("entry", nodes.text(record.entry), &text) }
        if let server = record.server { line.add("server", nodes.text(server), &text) }
        line.add("status", record.status, &text)
        line.add("outcome", record.outcome.rawValue, &text)
        if let first = record.firstTokenMilliseconds { line.add("firstTokenMilliseconds", first, &text) }
        line.add("milliseconds", record.milliseconds, &text)
        line.add("inputTokens", record.tokens.input, &text)
        line.add("outputTokens", record.tokens.output, &text)
    }

    private func name(_ user: String?, _ users: LogConfiguration.Users) -> String? {
        guard let user, !user.isEmpty else { return nil }
        switch users {
        case .none: return nil
        case .name: return user
        case .digest:
            return names.withLock { names in
                if let known = names[user] { return known }
                if names.count >= Self.namesKept { names.removeAll() }
                let made = Self.digest(of: user)
                names[user] = made
                return made
            }
        }
    }

    /// A digest finds the lines of a user whose name one has: `printf %s NAME | sha256sum` begins with it.
    private static func digest(of user: String) -> String {
        String(Digest.hex(Digest.sha256(Array(user.utf8))).prefix(12))
    }
}

extension RequestRecord {
    fileprivate var hasFailed: Bool { outcome == .failed || outcome == .interrupted }
}
