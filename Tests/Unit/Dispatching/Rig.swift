import Gossip

@testable import Dispatching
@testable import Selection

/// A dispatcher with a clock, whose requests have names.
struct Rig {
    var dispatcher: Dispatcher
    var now = 1000.0
    let index = PrefixIndex(capacity: 1 << 14, secret: 1)
    private(set) var caches: [CacheTracker] = []
    private(set) var tickets: [String: Dispatcher.Ticket] = [:]
    private var requests: [Dispatcher.Ticket: (name: String, request: DispatchRequest)] = [:]
    /// The names in the order of sending.
    private(set) var sent: [String] = []
    private(set) var lost: [String] = []

    init(
        servers: Int = 1, slots: Int = 10_000, slotsEach: Int = .max,
        _ configure: (inout Dispatcher.Settings) -> Void = { _ in }
    ) {
        var settings = Dispatcher.Settings()
        settings.queueLimit = 100_000
        configure(&settings)
        dispatcher = Dispatcher(slots: slots, settings: settings)
        for _ in 0..<servers { addServer { $0.slots = slotsEach } }
    }

    mutating func addServer(_ configure: (inout ServerOffer) -> Void = { _ in }) {
        caches.append(CacheTracker())
        offer(caches.count - 1, configure)
    }

    mutating func offer(_ server: ServerID, _ configure: (inout ServerOffer) -> Void) {
        var offer = ServerOffer()
        configure(&offer)
        dispatcher.offer(offer, at: server, cache: caches[server])
        dispatch()
    }

    /// A prompt in which each letter stands for 1000 tokens of one text.
    func prompt(_ letters: String) -> PromptPrefixes {
        var builder = PromptPrefixes.Builder(for: index)
        for letter in letters.utf8 { [UInt8](repeating: letter, count: 4000).withUnsafeBytes { builder.append($0) } }
        return PromptPrefixes(builder, tokens: 1000 * letters.count)
    }

    mutating func ask(
        _ name: String, _ lane: Lane = .light, user: UInt64 = 1, site: UInt64 = 0, tokens: Int = 10, text: String? = nil,
        move: Move? = nil,
        _ configure: (inout DispatchRequest) -> Void = { _ in }
    ) {
        var request = DispatchRequest(lane: lane, turn: Turn(site: site, user: user))
        request.prompt = text.map(prompt)
        request.promptTokens = text.map { 1000 * $0.count } ?? tokens
        request.totalTokens = request.promptTokens
        request.isStream = true
        request.arrivedAt = now
        configure(&request)
        if let ticket = dispatcher.start(request, now: now)?.ticket {
            remember(name, ticket, request)
            return didSend(ticket)
        }
        guard let (ticket, displaced) = dispatcher.enqueue(request, move: move) else { return lost.append(name) }
        remember(name, ticket, request)
        if let loser = displaced.flatMap({ requests[$0]?.name }) {
            lost.append(loser)
            end(loser)
        }
        dispatch()
    }

    private mutating func remember(_ name: String, _ ticket: Dispatcher.Ticket, _ request: DispatchRequest) {
        tickets[name] = ticket
        requests[ticket] = (name, request)
    }

    private mutating func didSend(_ ticket: Dispatcher.Ticket) {
        guard let (name, request) = requests[ticket] else { return }
        sent.append(name)
        guard let server = server(of: name), let prompt = request.prompt else { return }
        _ = caches[server].begin(prompt)
    }

    mutating func dispatch() { for ticket in dispatcher.dispatch(now: now) { didSend(ticket) } }

    mutating func wait(_ seconds: Double) {
        now += seconds
        dispatch()
    }

    mutating func answer(_ name: String) {
        if let ticket = tickets[name] { dispatcher.onAnswer(to: ticket, now: now) }
        dispatch()
    }

    mutating func end(_ name: String) {
        if let ticket = tickets.removeValue(forKey: name) { dispatcher.onEnd(of: ticket) }
        dispatch()
    }

    mutating func retry(_ name: String, excluding tried: [ServerID]) {
        guard let ticket = tickets[name], var request = requests[ticket]?.request else { return }
        request.needs.excluded = tried
        dispatcher.requeue(ticket, as: request)
        dispatch()
    }

    mutating func poll(_ server: ServerID = 0, running: Int, waiting: Int = 0, memory: Double? = nil, written: Double? = nil)
    {
        var metrics = ServerMetrics(running: running, waiting: waiting, memoryShare: memory)
        metrics.memoryTokens = memory.map { _ in 100_000 }
        metrics.tokenCount = written
        dispatcher.onPoll(metrics, of: server, now: now)
        dispatch()
    }

    func server(of name: String) -> ServerID? { tickets[name].flatMap(dispatcher.grant)?.server }

    var cause: WaitCause? { dispatcher.waitCause(now: now) }
}
