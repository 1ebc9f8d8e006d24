import Base
import Gossip

@testable import Dispatching
@testable import Selection
@testable import Simulation

/// Plays one history with the nodes' own choice of sites, their dispatchers and their moves.
struct IdlingWorld {
    /// Faults that are planted, to show that the search finds them.
    enum OldRule {
        case ignoresOutsideLoad
        case staysAtHome
    }

    private struct Server {
        let site: Int
        var engine: SteppingServer
        let tracker: CacheTracker
        var writtenTokens = 0.0
        /// The latest prompt of each conversation that it has cached, oldest first.
        var cache: [(conversation: Int, tokens: Int)] = []
        var requests: Set<Int> = []
        var firstStallSeconds = 0.0
        var stalledUntil = 0.0
        var downUntil = 0.0
        var outsideLoad = 0.0..<0.0

        /// - Returns: how many of the tokens were cached.
        mutating func cachePrompt(of conversation: Int, tokens: Int) -> Int {
            let cached = cache.first { $0.conversation == conversation }?.tokens ?? 0
            cache.removeAll { $0.conversation == conversation }
            cache.append((conversation, tokens))
            while cache.reduce(0, { $0 + $1.tokens }) > engine.hardware.memoryTokens / 2 { cache.removeFirst() }
            return cached
        }
    }

    private struct Site {
        /// As the entry node knows it.
        let candidate: Candidate
        var dispatcher = Dispatcher(slots: .max / 2)
        var rules: WaitRules
        /// The requests that wait or run there.
        var requests: [Dispatcher.Ticket: Int] = [:]
        var stalledUntil = 0.0
    }

    private struct Request {
        let client: Int
        let conversation: Int
        let prompt: PromptPrefixes
        let answerTokens: Int
        let lane: Lane
        var attempts = AttemptPlan()
        /// When the current attempt began.
        var sentAt = 0.0
        var hasAnswerBegun = false
        var moves = 0
        var site = 0
        var atEntry: TrackedPrompt?
        var ticket = -1
        /// The tokens that its server had cached when it was sent there.
        var cachedTokens = 0
        var atServer: TrackedPrompt?
    }

    private static let tickSeconds = 0.01
    private static let ticksPerPoll = 100
    private static let ticksPerQuickPoll = 10
    private static let ticksPerMove = 50
    private static let slotsPerServer = 256
    /// A step that only writes is shorter than this.
    private static let writingStepSeconds = 0.1
    private static let failureDelaySeconds = 1.0
    private static let turnTokens = 512
    private static let blockTokens = 256
    private static let outsideQueue = 24
    private static let outsideRequest = -1

    private let history: RandomHistory
    private let users: RandomUsers
    private var heavyUsers = HeavyUsers()
    private let oldRule: OldRule?
    private let choice = Choice()
    private let index = PrefixIndex(capacity: 1 << 14, secret: 1)
    private var random: SplitMix64
    private var servers: [Server]
    private var sites: [Site]
    private var requests: [Request] = []
    private var turnsTaken: [Int]
    /// Requests that are tried again at some time, and whether their site has failed them.
    private var retries: [(at: Double, request: Int, hasFailed: Bool)] = []
    private var seconds = 0.0
    private(set) var rule: IdlingRule

    var waitBreaches: [String] { sites.flatMap(\.rules.breaches) }

    private var now: UInt64 { Self.nanoseconds(seconds) }

    private static func nanoseconds(_ seconds: Double) -> UInt64 { UInt64((seconds + 1) * 1e9) }

    /// The times are those of `stepping_engine.py`: Llama 3.3 70B on four H100s.
    private static func engine(slowness: Double) -> SteppingServer {
        SteppingServer(
            SteppingServer.Hardware(
                stepSeconds: 12.6e-3 * slowness, promptTokenSeconds: 76.4e-6 * slowness, requestSeconds: 66.8e-6 * slowness,
                contextTokenSeconds: 24.5e-9 * slowness, memoryTokens: 400_000))
    }

    init(seed: UInt64, users: RandomUsers = RandomUsers(), with oldRule: OldRule? = nil) {
        let history = RandomHistory(seed: seed)
        self.history = history
        self.users = users
        self.oldRule = oldRule
        random = SplitMix64(seed: seed)
        servers = zip(history.sites, history.slowness).map {
            Server(site: $0, engine: Self.engine(slowness: $1), tracker: CacheTracker())
        }
        sites = (0..<history.siteCount).map { site in
            let candidate = Candidate(
                node: NodeID(site: "s\(site)", node: "n1"), isLocal: site == 0, nodeState: .alive, isDraining: false,
                variant: Variant(id: "m", state: .running, backend: "simulated"), load: LiveLoad())
            candidate.load.setRoundTrip(seconds: 0.02)
            return Site(candidate: candidate, rules: WaitRules(maxPassing: 100 + 10 * history.clients))
        }
        turnsTaken = Array(repeating: 0, count: history.clients)
        rule = IdlingRule(serverCount: servers.count)
    }

    mutating func run() {
        var faults = history.faults.sorted { $0.at > $1.at }
        for server in servers.indices { offer(server) }
        for tick in 0..<Int(RandomHistory.seconds / Self.tickSeconds) {
            seconds = Double(tick) * Self.tickSeconds
            while let next = faults.last, next.at <= seconds { begin(faults.removeLast().fault) }
            if tick % Self.ticksPerPoll == 0 { poll() }
            if tick % Self.ticksPerQuickPoll == 0 { pollForDispatchers() }
            if tick % Self.ticksPerMove == 0 { moveQueuedRequests() }
            if tick < history.clients { ask(client: tick) }
            retryDueRequests()
            for server in servers.indices { step(server) }
            for site in sites.indices { dispatch(at: site) }
        }
    }

    // MARK: Faults

    private mutating func begin(_ fault: RandomHistory.Fault) {
        switch fault {
        case .slowFirstAnswer(let server, let duration): servers[server].firstStallSeconds = duration
        case .stall(let server, let duration): stall(server, for: duration)
        case .outsideLoad(let server, let duration):
            let start = max(seconds, servers[server].downUntil)
            servers[server].outsideLoad = start..<start + duration
        case .siteStall(let site, let duration): sites[site].stalledUntil = seconds + duration
        case .outage(let server, let duration):
            // A site without servers would be another model state, which the studies cover.
            guard liveServers(at: servers[server].site).count > 1 else { return }
            servers[server].downUntil = seconds + duration
            offer(server)
            for request in servers[server].requests.sorted() {
                leave(server, request)
                retryAfterCrash(request, at: servers[server].site)
            }
            servers[server] = Server(
                site: servers[server].site, engine: Self.engine(slowness: history.slowness[server]),
                tracker: servers[server].tracker)
            servers[server].tracker.forget()
            servers[server].downUntil = seconds + duration
        }
    }

    /// A pool retries only a request whose answer has not begun. The others break, and their clients ask again.
    private mutating func retryAfterCrash(_ request: Int, at site: Int) {
        if requests[request].hasAnswerBegun {
            sites[site].candidate.load.failed(now: now, startedAt: Self.nanoseconds(requests[request].sentAt))
            release(request)
            requests[request].hasAnswerBegun = false
            requests[request].attempts = AttemptPlan()
            retries.append((seconds, request, false))
        } else {
            requests[request].sentAt = seconds
            sites[site].dispatcher.requeue(requests[request].ticket, as: dispatchRequest(request))
        }
    }

    private mutating func stall(_ server: Int, for duration: Double) {
        servers[server].stalledUntil = max(servers[server].stalledUntil, seconds + duration)
    }

    private func liveServers(at site: Int) -> [Int] {
        servers.indices.filter { servers[$0].site == site && servers[$0].downUntil <= seconds }
    }

    // MARK: The entry node

    private mutating func ask(client: Int) {
        let turn = turnsTaken[client] % history.turns
        let conversation = (turnsTaken[client] / history.turns) * history.clients + client
        turnsTaken[client] += 1
        let tokens = history.promptTokens + turn * Self.turnTokens
        var builder = PromptPrefixes.Builder(for: index)
        for block in 0..<tokens / Self.blockTokens {
            if block == history.promptTokens / Self.blockTokens { builder.endOpening() }
            withUnsafeBytes(of: conversation) { builder.append($0) }
        }
        let prompt = PromptPrefixes(builder, tokens: tokens)
        let answerTokens = Int.random(in: 10...120, using: &random)
        var lane = Lane.row
        if !users.sendsRows(client) {
            lane = heavyUsers.begin(model: 0, user: users.user(of: client), name: "") ? .heavy : .light
        }
        requests.append(
            Request(client: client, conversation: conversation, prompt: prompt, answerTokens: answerTokens, lane: lane))
        route(requests.count - 1)
    }

    private func needs(of request: Int) -> RequestNeeds {
        var needs = RequestNeeds(model: "m")
        needs.promptTokens = Int(requests[request].prompt.tokens)
        needs.answerTokens = requests[request].answerTokens
        if oldRule == .staysAtHome { needs.policy = .home }
        needs.isHeavy = requests[request].lane == .heavy
        return needs
    }

    private func dispatchRequest(_ request: Int) -> DispatchRequest {
        let details = requests[request]
        var result = DispatchRequest(lane: details.lane, turn: Turn(user: users.user(of: details.client)))
        result.prompt = details.prompt
        result.promptTokens = Int(details.prompt.tokens)
        result.totalTokens = result.promptTokens + details.answerTokens
        result.isStream = isStream(request)
        result.arrivedAt = details.sentAt
        return result
    }

    private func isStream(_ request: Int) -> Bool { users.streams && requests[request].lane != .row }

    private mutating func route(_ request: Int) {
        report(site: 0)
        let candidates = sites.map(\.candidate)
        var needs = needs(of: request)
        var loads = candidates.loads
        let home = sites[0].dispatcher.outlook(for: dispatchRequest(request), now: seconds)
        choice.addOutlooks(of: requests[request].prompt, at: candidates, home: home, for: &needs, &loads, now: now)
        let step = requests[request].attempts.next(choice, candidates, loads.span, for: needs, now: now, random: &random)
        let site = step?.index ?? 0
        requests[request].site = site
        requests[request].sentAt = seconds
        if site != 0 {
            candidates[site].load.recordStart(now: now)
            let prompt = candidates[site].load.cache.begin(requests[request].prompt)
            if requests[request].lane == .light { candidates[site].load.addPrompt(newTokens: prompt.newTokens) }
            requests[request].atEntry = prompt
        }
        if sites[site].stalledUntil > seconds {
            retries.append((seconds + Self.failureDelaySeconds, request, true))
        } else {
            enqueue(request, at: site)
        }
    }

    private mutating func retryDueRequests() {
        let due = retries.filter { $0.at <= seconds }
        retries.removeAll { $0.at <= seconds }
        for (_, request, hasFailed) in due {
            let site = requests[request].site
            endAttempt(of: request)
            if hasFailed {
                sites[site].candidate.load.failed(now: now, startedAt: Self.nanoseconds(requests[request].sentAt))
                requests[request].attempts.failed(site, isUnreached: true)
            }
            route(request)
        }
    }

    private mutating func endAttempt(of request: Int, isAnswered: Bool = false) {
        guard let tracked = requests[request].atEntry.take() else { return }
        tracked.end()
        sites[requests[request].site].candidate.load.ended(reported: isAnswered)
    }

    private mutating func moveQueuedRequests() {
        for source in sites.indices {
            for target in sites.indices where target != source && !isInBackoff(target) {
                let queue = sites[source].rules.waiters.keys.compactMap { sites[source].requests[$0] }.sorted(by: >)
                let count = QueueMove.count(waiting: queue.count, to: sites[target].candidate.load.sample())
                for request in queue.filter(mayMove).prefix(count).sorted() {
                    release(request)
                    requests[request].moves += 1
                    requests[request].attempts = AttemptPlan()
                    retries.append((seconds, request, false))
                }
            }
        }
    }

    private func isInBackoff(_ site: Int) -> Bool { choice.isInBackoff(sites[site].candidate.load.sample(), now: now) }

    private func mayMove(_ request: Int) -> Bool {
        let needs = needs(of: request)
        return QueueMove.isAllowed(needs, moves: requests[request].moves)
            && QueueMove.isDue(needs, waitedSeconds: seconds - requests[request].sentAt)
    }

    // MARK: A site

    private func report(site: Int) {
        let live = liveServers(at: site)
        let load = sites[site].candidate.load
        let slots = live.count * Self.slotsPerServer
        let running = live.reduce(0) { $0 + servers[$1].requests.count }
        guard site != 0 else { return load.set(slots: slots, running: running, waiting: sites[site].dispatcher.queued) }
        load.update(slots: slots, running: running, waiting: sites[site].dispatcher.queued, now: now)
        if let work = sites[site].dispatcher.workReport { load.update(work, now: now) }
    }

    private mutating func offer(_ server: Int) {
        var offer = ServerOffer(isOpen: servers[server].downUntil <= seconds)
        offer.slots = Self.slotsPerServer
        sites[servers[server].site].dispatcher.offer(offer, at: server, cache: servers[server].tracker)
    }

    private mutating func poll() {
        for (index, server) in servers.enumerated() where server.downUntil <= seconds {
            offer(index)
            guard users.haveMetrics else { continue }
            let ownRequests = oldRule == .ignoresOutsideLoad ? nil : server.requests.count
            let counts = ServerMetrics(running: server.engine.running.count, waiting: server.engine.waiting.count)
            sites[server.site].dispatcher.onCheck(of: index, isUp: true, size: 1, counts, ownRequests: ownRequests)
            readMetrics(of: index)
        }
        for site in sites.indices where sites[site].stalledUntil <= seconds { report(site: site) }
    }

    private mutating func pollForDispatchers() {
        for (index, server) in servers.enumerated() where sites[server.site].dispatcher.needsPoll(of: index, now: seconds) {
            readMetrics(of: index)
        }
    }

    private mutating func readMetrics(of index: Int) {
        let server = servers[index]
        var metrics = ServerMetrics(
            running: server.engine.running.count, waiting: server.engine.waiting.count,
            memoryShare: server.engine.memoryShare)
        metrics.memoryTokens = Double(server.engine.hardware.memoryTokens)
        metrics.tokenCount = server.writtenTokens
        sites[server.site].dispatcher.onPoll(metrics, of: index, now: seconds)
        dispatch(at: server.site)
    }

    private mutating func enqueue(_ request: Int, at site: Int) {
        let wanted = dispatchRequest(request)
        guard let ticket = sites[site].dispatcher.enqueue(wanted)?.ticket else { preconditionFailure("the queue is full") }
        requests[request].ticket = ticket
        sites[site].requests[ticket] = request
        sites[site].rules.didQueue(wanted, as: ticket)
        dispatch(at: site)
    }

    private mutating func release(_ request: Int) {
        let (site, ticket) = (requests[request].site, requests[request].ticket)
        sites[site].dispatcher.onEnd(of: ticket)
        sites[site].requests[ticket] = nil
        sites[site].rules.didLeave(ticket)
    }

    /// Call this after each event.
    private mutating func dispatch(at site: Int) {
        for ticket in sites[site].dispatcher.dispatch(now: seconds) {
            sites[site].rules.didSend(ticket, now: seconds)
            guard let request = sites[site].requests[ticket], let server = sites[site].dispatcher.grant(of: ticket)?.server
            else { preconditionFailure("a site has no server") }
            send(request, to: server)
        }
        let dispatcher = sites[site].dispatcher
        sites[site].rules.checkRoom(at: dispatcher, now: seconds)
    }

    // MARK: A server

    private mutating func send(_ request: Int, to server: Int) {
        let details = requests[request]
        requests[request].atServer = servers[server].tracker.begin(details.prompt)
        let tokens = Int(details.prompt.tokens)
        let cached = servers[server].cachePrompt(of: details.conversation, tokens: tokens)
        requests[request].cachedTokens = cached
        servers[server].requests.insert(request)
        let sequence = SteppingServer.Sequence(
            request: request, promptTokens: tokens, cachedTokens: cached, answerTokens: details.answerTokens)
        servers[server].engine.add(sequence, now: seconds)
        guard servers[server].firstStallSeconds > 0 else { return }
        stall(server, for: servers[server].firstStallSeconds)
        servers[server].firstStallSeconds = 0
    }

    private mutating func leave(_ server: Int, _ request: Int) {
        servers[server].requests.remove(request)
        requests[request].atServer.take()?.end()
    }

    private mutating func step(_ server: Int) {
        while servers[server].outsideLoad.contains(seconds), servers[server].engine.waiting.count < Self.outsideQueue {
            let sequence = SteppingServer.Sequence(request: Self.outsideRequest, promptTokens: 2000, answerTokens: 30)
            servers[server].engine.add(sequence, now: seconds)
        }
        if servers[server].stalledUntil <= seconds {
            // A server that reads a chunk writes nothing until its end.
            let isWriting =
                servers[server].engine.readingSeconds(tokens: 0, now: seconds) < Self.writingStepSeconds
                || servers[server].engine.dueAt ?? .infinity <= seconds
            if isWriting { servers[server].writtenTokens += 1 }
            for event in servers[server].engine.advance(to: seconds) { handle(event, at: server) }
        }
        let state = servers[server]
        let unavailableUntil = max(state.stalledUntil, state.downUntil, sites[state.site].stalledUntil)
        if state.engine.count > 0 || unavailableUntil > seconds { rule.noteBusy(server, at: seconds) }
    }

    /// Another client's queue takes two polls to show, and a report to reach the entry node.
    private func wasSentBeforeOutsideLoadShowed(_ request: Int, to server: Int) -> Bool {
        let load = servers[server].outsideLoad
        let delay = Double(3 * Self.ticksPerPoll) * Self.tickSeconds
        return !load.isEmpty && seconds >= load.lowerBound && requests[request].sentAt < load.lowerBound + delay
    }

    private mutating func answerBegan(to request: Int) {
        guard !requests[request].hasAnswerBegun else { return }
        let site = requests[request].site
        requests[request].hasAnswerBegun = true
        requests[request].atServer?.wasRead = true
        sites[site].dispatcher.onAnswer(to: requests[request].ticket, now: seconds)
        dispatch(at: site)
        requests[request].atEntry?.wasRead = true
        report(site: site)
    }

    private mutating func handle(_ event: SteppingServer.Event, at server: Int) {
        switch event {
        case .began(Self.outsideRequest), .firstToken(Self.outsideRequest), .ended(Self.outsideRequest): break
        case .began(let request):
            let tokens = Int(requests[request].prompt.tokens)
            guard !wasSentBeforeOutsideLoadShowed(request, to: server) else { return }
            // A request cannot be recalled from a server that stalls, so its wait counts from the end of that.
            let stallEnd = max(requests[request].sentAt, servers[server].stalledUntil)
            let since = stallEnd + WaitRules.cacheWaitSeconds(tokens: requests[request].cachedTokens)
            let readingSeconds = servers.map { $0.engine.readingSeconds(tokens: Double(tokens), now: seconds) }
            rule.check(waitFrom: since, to: seconds, readingSeconds: readingSeconds)
        case .firstToken(let request): if isStream(request) { answerBegan(to: request) }
        case .ended(let request):
            answerBegan(to: request)
            leave(server, request)
            release(request)
            dispatch(at: servers[server].site)
            endAttempt(of: request, isAnswered: true)
            let lane = requests[request].lane
            if lane != .row {
                heavyUsers.end(model: 0, user: users.user(of: requests[request].client), wasHeavy: lane == .heavy)
            }
            sites[servers[server].site].candidate.load.succeeded(now: now)
            ask(client: requests[request].client)
        }
    }
}
