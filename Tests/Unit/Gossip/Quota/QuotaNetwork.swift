@testable import Gossip

/// Nodes that enforce shared limits, under a virtual clock and network.
final class QuotaNetwork {
    struct Settings {
        var nodes = 8
        /// The fractions of messages that are lost and duplicated.
        var loss = 0.0
        var duplicates = 0.0
        /// The range of message delays, in seconds.
        var delay = 0.001...0.05
        /// The maximum clock offset, in seconds.
        var clockOffset = 0.0
        var quota = QuotaSettings()
        /// The start time since 1970, at the beginning of a day.
        var startMilliseconds: UInt64 = 1_700_006_400_000
    }

    private struct Node {
        var machine: QuotaMachine
        /// How far the node's clock is ahead, in milliseconds.
        var offset: Int
        var epoch = 0
        var isUp = true
        var hasLeft = false
        var memory: QuotaSnapshot?
        /// The amount granted from daily limits since the last snapshot.
        var unsaved = 0
    }

    private enum Event {
        case tick(Int, epoch: Int)
        case loanRequest(from: Int, epoch: Int, to: Int, QuotaLoanRequest)
        case reply(from: Int, to: Int, epoch: Int, QuotaReply)
        case failure(at: Int, epoch: Int, of: Int, UInt64)
        case memory(Int)
    }

    private struct Request {
        let node: Int
        let quota: Quota
        let amount: Int
    }

    private static let origin = Instant(nanoseconds: 1_000_000_000_000)

    let settings: Settings
    private var nodes: [Node] = []
    private var random: SeededGenerator
    private(set) var now = QuotaNetwork.origin
    private var events: [(at: Instant, event: Event)] = []
    /// Which part of a split network each node is in.
    private var partitions: [Int]
    private var waiting: [UInt64: Request] = [:]
    private var lastTicket: UInt64 = 0
    /// Nodes that send false replies.
    var liars: Set<Int> = []
    /// The amount granted by honest nodes, by key and by window on the granting node's clock.
    private(set) var granted: [QuotaKey: [UInt64: Int]] = [:]
    /// The amount granted by each node, in all windows.
    private(set) var grantedAt: [Int: Int] = [:]
    private(set) var refused = 0
    private(set) var loanRequests = 0
    /// The amount granted from daily limits but not yet saved when a node crashed.
    private(set) var lostInCrashes = 0

    init(_ settings: Settings, seed: UInt64) {
        self.settings = settings
        random = SeededGenerator(seed: seed)
        partitions = Array(repeating: 0, count: settings.nodes)
        for index in 0..<settings.nodes {
            let offset = settings.clockOffset > 0 ? (random.unit() * 2 - 1) * settings.clockOffset * 1000 : 0
            nodes.append(Node(machine: machine(index, nil, wall: 0), offset: Int(offset)))
            begin(index)
            schedule(.memory(index), after: random.unit())
        }
    }

    var seconds: Double { now.seconds(since: Self.origin) }

    func id(_ index: Int) -> NodeID { NodeID(site: "s\(index)", node: "n") }

    private func wall(_ index: Int) -> UInt64 {
        UInt64(clamping: Int(settings.startMilliseconds) + Int(seconds * 1000) + nodes[index].offset)
    }

    private func machine(_ index: Int, _ memory: QuotaSnapshot?, wall: UInt64) -> QuotaMachine {
        QuotaMachine(
            me: id(index), isAlone: settings.nodes == 1, settings: settings.quota, memory: memory,
            numbersFrom: random.next(),
            now: now, wall: wall)
    }

    // MARK: - Operations

    private func begin(_ index: Int) {
        nodes[index].epoch += 1
        nodes[index].isUp = true
        nodes[index].hasLeft = false
        nodes[index].machine = machine(index, nodes[index].memory, wall: wall(index))
        schedule(.tick(index, epoch: nodes[index].epoch), after: random.unit() * 0.5)
    }

    /// Kills a node, as `kill -9` does.
    func crash(_ index: Int) {
        guard nodes[index].isUp else { return }
        nodes[index].isUp = false
        nodes[index].epoch += 1
        lostInCrashes += nodes[index].unsaved
        nodes[index].unsaved = 0
        waiting = waiting.filter { $0.value.node != index }
    }

    /// Shuts down gracefully, with a complete snapshot.
    func stop(_ index: Int) {
        guard nodes[index].isUp else { return }
        nodes[index].memory = nodes[index].machine.memory(isComplete: true, wall: wall(index))
        nodes[index].unsaved = 0
        crash(index)
        nodes[index].hasLeft = true
    }

    /// Deletes a node's saved state.
    func loseState(_ index: Int) { nodes[index].memory = nil }

    func restart(_ index: Int) { if !nodes[index].isUp { begin(index) } }

    func isUp(_ index: Int) -> Bool { nodes[index].isUp }

    func split(_ partitions: [Int]) { self.partitions = partitions }

    func heal() { partitions = Array(repeating: 0, count: settings.nodes) }

    func moveClock(_ index: Int, seconds: Int) { nodes[index].offset += seconds * 1000 }

    func isSettled(_ index: Int) -> Bool { nodes[index].machine.isSettled }

    /// Takes from a limit at a node. The decision is counted when it arrives.
    func request(_ amount: Int = 1, of quota: Quota, at index: Int, timeoutSeconds: Double = 3) {
        guard nodes[index].isUp else { return }
        let request = Request(node: index, quota: quota, amount: amount)
        if let decision = nodes[index].machine.take(amount, of: quota.key, limit: quota.limit, wall: wall(index)) {
            return count(decision, request)
        }
        lastTicket += 1
        waiting[lastTicket] = request
        perform(
            nodes[index].machine.wait(
                lastTicket, for: amount, of: quota.key, limit: quota.limit, deadline: now.adding(seconds: timeoutSeconds),
                wall: wall(index)), at: index)
    }

    func run(_ seconds: Double) {
        let end = now.adding(seconds: seconds)
        while let next = events.last, next.at <= end {
            events.removeLast()
            now = max(now, next.at)
            handle(next.event)
        }
        now = end
    }

    /// The largest amount granted from a limit in any one window.
    func maxGranted(of quota: Quota) -> Int { granted[quota.key]?.values.max() ?? 0 }

    // MARK: - Events

    private func count(_ decision: QuotaDecision, _ request: Request) {
        guard case .taken = decision else {
            refused += 1
            return
        }
        guard !liars.contains(request.node) else { return }
        let key = request.quota.key
        grantedAt[request.node, default: 0] += request.amount
        granted[key, default: [:]][wall(request.node) / key.window.milliseconds, default: 0] += request.amount
        if key.window == .day { nodes[request.node].unsaved += request.amount }
    }

    private func perform(_ directives: [QuotaDirective], at index: Int) {
        for directive in directives {
            switch directive {
            case .decide(let ticket, let decision):
                guard let request = waiting.removeValue(forKey: ticket) else { continue }
                count(decision, request)
            case .ask(let node, let loanRequest):
                loanRequests += 1
                guard let to = nodes.indices.first(where: { id($0) == node }) else { continue }
                let epoch = nodes[index].epoch
                schedule(.failure(at: index, epoch: epoch, of: to, loanRequest.number), after: 1)
                send(.loanRequest(from: index, epoch: epoch, to: to, loanRequest), index, to)
            }
        }
    }

    private func send(_ event: Event, _ from: Int, _ to: Int) {
        guard random.unit() >= settings.loss, partitions[from] == partitions[to] else { return }
        schedule(event, after: Double.random(in: settings.delay, using: &random))
        if random.unit() < settings.duplicates {
            schedule(event, after: Double.random(in: settings.delay, using: &random) * 5)
        }
    }

    /// Keeps the events sorted, earliest last.
    private func schedule(_ event: Event, after seconds: Double) {
        let at = now.adding(seconds: seconds)
        var (low, high) = (0, events.count)
        while low < high {
            let middle = (low + high) / 2
            if events[middle].at > at { low = middle + 1 } else { high = middle }
        }
        events.insert((at, event), at: low)
    }

    private func handle(_ event: Event) {
        switch event {
        case .tick(let index, let epoch):
            guard nodes[index].isUp, nodes[index].epoch == epoch else { return }
            let states = nodes.indices.map { other -> (id: NodeID, state: NodeState) in
                let isReachable = partitions[other] == partitions[index]
                return (
                    id(other),
                    isReachable && nodes[other].isUp ? .alive : isReachable && nodes[other].hasLeft ? .left : .dead
                )
            }
            perform(nodes[index].machine.onTick(states, now: now, wall: wall(index)), at: index)
            schedule(.tick(index, epoch: epoch), after: 1)
        case .loanRequest(let from, let epoch, let to, let loanRequest):
            guard nodes[to].isUp else { return }
            var reply = nodes[to].machine.onQuery(loanRequest, from: id(from), wall: wall(to))
            // A loan from a daily limit is lost if the lender crashes before its next snapshot.
            for lease in reply?.leases ?? [] where lease.key.window == .day { nodes[to].unsaved += lease.amount }
            if liars.contains(to) { reply = lie(loanRequest) }
            if let reply { send(.reply(from: to, to: from, epoch: epoch, reply), to, from) }
        case .reply(let from, let to, let epoch, let reply):
            // The shell reports only one outcome per request.
            guard nodes[to].isUp, nodes[to].epoch == epoch, awaitsReply(to, from, reply.number) else { return }
            perform(nodes[to].machine.onReply(reply, from: id(from), wall: wall(to)), at: to)
        case .failure(let index, let epoch, let of, let number):
            guard nodes[index].isUp, nodes[index].epoch == epoch, awaitsReply(index, of, number) else { return }
            perform(nodes[index].machine.onFailure(from: id(of), wall: wall(index)), at: index)
        case .memory(let index):
            if nodes[index].isUp {
                nodes[index].memory = nodes[index].machine.memory(wall: wall(index))
                nodes[index].unsaved = 0
            }
            schedule(.memory(index), after: 1)
        }
    }

    private func awaitsReply(_ index: Int, _ other: Int, _ number: UInt64) -> Bool {
        guard let conversation = nodes[index].machine.conversations[id(other)] else { return false }
        return conversation.isInFlight && (liars.contains(other) || conversation.request?.number == number)
    }

    /// A false reply: it lends the full amount, more than that, or from another window.
    private func lie(_ loanRequest: QuotaLoanRequest) -> QuotaReply {
        var reply = QuotaReply(
            number: loanRequest.number, leases: loanRequest.wants.map { .init(key: $0.key, window: $0.window, amount: 0) },
            members: QuotaWindows(), used: QuotaWindows())
        for index in reply.leases.indices {
            reply.leases[index].amount = loanRequest.wants[index].amount
            if random.unit() < 0.2 { reply.leases[index].amount = .max }
            if random.unit() < 0.1 { reply.leases[index].window += 1 }
        }
        if random.unit() < 0.1 { reply.number &+= 1 }
        return reply
    }
}
