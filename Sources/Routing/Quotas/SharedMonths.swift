import Base
import Gossip

/// The monthly limits that nodes share. Each day's limit is leased like any other, and this asks the other nodes what they used before.
///
/// Times are milliseconds since 1970.
final class SharedMonths: Sendable {
    struct Question: Codable, Sendable {
        var key: QuotaKey
        var day: UInt64
    }

    /// Sends a question to another node. Returns nil after any error.
    typealias Ask = @Sendable (NodeID, Question) async -> MonthlyUsage.Tally?

    private struct Entry {
        var usage: MonthlyUsage
        /// When the others were last asked; nil if not since the start.
        var askedAt: UInt64?
        /// The value of `nodesVersion` then.
        var askedVersion = 0
        var asking: Task<Void, Never>?
    }

    private struct State {
        var entries: [QuotaKey: Entry] = [:]
        /// The other nodes that are alive.
        var nodes: [NodeID] = []
        var nodesVersion = 0
        var ask: Ask?
    }

    /// A node that has not answered today is asked again after this long.
    private static let retryMilliseconds: UInt64 = 60_000
    /// How old the others' tallies may be when a user looks at the limit.
    private static let displayMilliseconds: UInt64 = 2_000

    private let me: NodeID
    private let days: SharedQuotas
    private let maxKeys: Int
    private let state = Locked(State())

    init(me: NodeID, days: SharedQuotas, maxKeys: Int, restoring saved: [MonthlyUsage]) {
        self.me = me
        self.days = days
        self.maxKeys = maxKeys
        state.withLock { for usage in saved.prefix(maxKeys) { $0.entries[usage.key] = Entry(usage: usage) } }
    }

    func connect(_ ask: @escaping Ask) { state.withLock { $0.ask = ask } }

    func onTick(_ nodes: [(id: NodeID, state: NodeState)]) {
        let alive = nodes.filter { $0.state == .alive && $0.id != me && $0.id.federation == nil }.map(\.id).sorted()
        state.withLock {
            guard $0.nodes != alive else { return }
            $0.nodes = alive
            $0.nodesVersion += 1
        }
    }

    // MARK: Taking

    /// - Returns: nil if other nodes have to be asked first.
    func tryTake(_ amount: Int, of key: QuotaKey, limit: Int, wall: UInt64) -> QuotaDecision? {
        let usage = withEntry(of: key, limit: limit, wall: wall) { entry, state in
            Self.unheardNodes(entry, state, wall: wall).isEmpty ? entry.usage : nil
        }
        guard let usage, let decision = days.take(amount, of: usage.todaysKey, limit: usage.todaysLimit, wall: wall) else {
            return nil
        }
        return count(decision, amount, of: usage, wall: wall)
    }

    func take(_ amount: Int, of key: QuotaKey, limit: Int, wall: UInt64, deadline: UInt64) async -> QuotaDecision {
        await ask(about: key, limit: limit, wall: wall) { Self.unheardNodes($0, $1, wall: wall) }
        let usage = withEntry(of: key, limit: limit, wall: wall) { entry, _ in entry.usage }
        let decision = await days.wait(
            for: amount, of: usage.todaysKey, limit: usage.todaysLimit, wall: wall, deadline: deadline)
        return count(decision, amount, of: usage, wall: wall)
    }

    /// Turns a decision on today's limit into one on the month's.
    private func count(_ decision: QuotaDecision, _ amount: Int, of usage: MonthlyUsage, wall: UInt64) -> QuotaDecision {
        switch decision {
        case .refused(let today): return .refused(usage.status(today: today, wall: wall))
        case .taken(let today):
            return withEntry(of: usage.key, limit: usage.limit, wall: wall) { entry, _ in
                entry.usage.add(amount, takenAt: wall)
                return .taken(entry.usage.status(today: today, wall: wall))
            }
        }
    }

    func settle(_ difference: Int, of key: QuotaKey, takenAt moment: UInt64) {
        let usage = state.withLock {
            $0.entries[key]?.usage.add(difference, takenAt: moment)
            return $0.entries[key]?.usage
        }
        if let usage { days.settle(difference, of: usage.todaysKey, takenAt: moment) }
    }

    func status(of key: QuotaKey, limit: Int, wall: UInt64) -> QuotaStatus {
        let usage = withEntry(of: key, limit: limit, wall: wall) { entry, _ in entry.usage }
        return usage.status(today: days.status(of: usage.todaysKey, limit: usage.todaysLimit, wall: wall), wall: wall)
    }

    func part(of key: QuotaKey, limit: Int, wall: UInt64) -> QuotaPart {
        let usage = withEntry(of: key, limit: limit, wall: wall) { entry, _ in entry.usage }
        return days.part(of: usage.todaysKey, limit: usage.todaysLimit, wall: wall)
    }

    private func withEntry<Value: Sendable>(
        of key: QuotaKey, limit: Int, wall: UInt64, _ body: (inout Entry, State) -> Value
    ) -> Value {
        state.withLock { state in
            if state.entries.count >= maxKeys, state.entries[key] == nil { makeRoom(in: &state.entries, wall: wall) }
            var entry = state.entries[key] ?? Entry(usage: MonthlyUsage(key, limit: limit, wall: wall))
            entry.usage.limit = limit
            entry.usage.advance(wall: wall)
            let value = body(&entry, state)
            state.entries[key] = entry
            return value
        }
    }

    /// Drops the eighth of the limits that is least used.
    private func makeRoom(in entries: inout [QuotaKey: Entry], wall: UInt64) {
        let fullness = entries.mapValues { $0.usage.isEmpty(wall: wall) ? 0 : $0.usage.report(wall: wall).fullness }
        for (key, _) in fullness.sorted(by: { $0.value < $1.value }).prefix(maxKeys / 8) { entries[key] = nil }
    }

    // MARK: Other nodes

    /// Brings what the others have used today up to date, for showing it.
    func refresh(_ key: QuotaKey, limit: Int, wall: UInt64) async {
        await ask(about: key, limit: limit, wall: wall) { entry, state in
            entry.askedAt.map { wall &- $0 < Self.displayMilliseconds } == true ? [] : Self.nodes(sharing: key, state)
        }
    }

    private static func nodes(sharing key: QuotaKey, _ state: State) -> [NodeID] {
        state.nodes.filter { key.site ?? $0.site == $0.site }
    }

    /// The nodes that must be asked before today's limit is known.
    private static func unheardNodes(_ entry: Entry, _ state: State, wall: UInt64) -> [NodeID] {
        if let askedAt = entry.askedAt, entry.askedVersion == state.nodesVersion, wall &- askedAt < retryMilliseconds,
            QuotaKey.Window.day.number(at: askedAt) == entry.usage.day
        {
            return []
        }
        return nodes(sharing: entry.usage.key, state).filter { !entry.usage.hasHeardToday(from: $0) }
    }

    /// Asks some nodes for their tallies, or waits for the answers to an earlier question.
    private func ask(about key: QuotaKey, limit: Int, wall: UInt64, choose: (Entry, State) -> [NodeID]) async {
        let asking = withEntry(of: key, limit: limit, wall: wall) { entry, state -> Task<Void, Never>? in
            let nodes = choose(entry, state)
            guard entry.asking == nil, !nodes.isEmpty, let ask = state.ask else { return entry.asking }
            let question = Question(key: key, day: entry.usage.day)
            let version = state.nodesVersion
            entry.asking = Task {
                await withDiscardingTaskGroup { group in
                    for node in nodes { group.addTask { self.record(await ask(node, question), of: node, for: question) } }
                }
                self.state.withLock {
                    $0.entries[key]?.asking = nil
                    $0.entries[key]?.askedAt = wall
                    $0.entries[key]?.askedVersion = version
                }
            }
            return entry.asking
        }
        await asking?.value
    }

    private func record(_ tally: MonthlyUsage.Tally?, of node: NodeID, for question: Question) {
        guard let tally else { return }
        state.withLock { $0.entries[question.key]?.usage.record(tally, of: node, askedOn: question.day) }
    }

    /// The route on which other nodes ask.
    var route: MeshRoute {
        MeshRoute(QuotaLedger.monthPath, bodyLimit: QuotaLedger.questionBytes) { call in
            guard let question = JSONCoding.decode(Question.self, call.body),
                question.key.site ?? call.peer.site == call.peer.site
            else { return .refusal(400, "bad_body", "invalid question about a monthly quota") }
            let tally = self.state.withLock { $0.entries[question.key]?.usage.tally(on: question.day) }
            let body = JSONCoding.encode(tally ?? .empty(on: question.day))
            return MeshResponse(200, "application/json", body ?? [])
        }
    }

    /// All limits, as of a time.
    func all(wall: UInt64) -> [MonthlyUsage] {
        var all = state.withLock { $0.entries.values.map(\.usage) }
        for index in all.indices { all[index].advance(wall: wall) }
        return all
    }
}
