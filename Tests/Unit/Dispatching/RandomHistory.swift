import Gossip

@testable import Simulation

/// What one seed draws: the servers of some sites, their users, and what goes wrong.
struct RandomHistory {
    static let seconds = 90.0

    /// The site of each server.
    private(set) var sites: [Int] = []
    private(set) var slowness: [Double] = []
    let siteCount: Int
    /// Each sends its next request when it has the last one's answer. All enter at site 0.
    let clients: Int
    let promptTokens: Int
    /// The turns of a conversation.
    let turns: Int
    private(set) var faults: [(at: Double, fault: StudyInputs.Fault)] = []

    init(seed: UInt64) {
        var random = SeededGenerator(seed: seed)
        func oneOf<Value>(_ values: Value...) -> Value { values[Int.random(in: values.indices, using: &random)] }
        siteCount = oneOf(1, 2, 3)
        clients = oneOf(1, 4, 16, 64, 128)
        promptTokens = oneOf(300, 2000, 6000)
        turns = oneOf(1, 1, 12)
        for site in 0..<siteCount {
            for _ in 0..<(siteCount == 1 ? oneOf(2, 3, 4) : oneOf(1, 2)) {
                sites.append(site)
                slowness.append(oneOf(1, 1, 1, 2))
            }
        }
        for _ in 0..<oneOf(1, 2, 3) {
            let server = Int.random(in: sites.indices, using: &random)
            let at = oneOf(0.0, 5, 20, 40)
            let stall = oneOf(3.0, 5, 14)
            let fault: StudyInputs.Fault = oneOf(
                .slowFirstAnswer(server: server, seconds: stall), .stall(server: server, seconds: stall),
                .outage(server: server, seconds: 20), .outsideLoad(server: server, seconds: 40),
                .siteStall(site: sites[server], seconds: 5))
            if case .siteStall(site: 0, _) = fault { continue }
            faults.append((at, fault))
        }
    }

    private static let turnTokens = 512
    /// More than a client can send in the time.
    private static let requestsOfClient = 500

    /// The times are those of `stepping_engine.py`: Llama 3.3 70B on four H100s.
    private func server(_ index: Int) -> StudyServer {
        var server = StudyServer(
            slots: 256, tokenSeconds: 12.6e-3 * slowness[index], prefillTokensPerSecond: 13_000 / slowness[index],
            slowdown: 1.35, memoryTokens: 400_000, cacheTokens: 200_000)
        server.site = sites[index]
        return server
    }

    func inputs(for users: RandomUsers, seed: UInt64) -> StudyInputs {
        var random = SeededGenerator(seed: seed)
        let count = clients * Self.requestsOfClient
        let requests = (0..<count).map { index in
            let (number, client) = index.quotientAndRemainder(dividingBy: clients)
            let tokens = promptTokens + number % turns * Self.turnTokens
            return StudyInputs.Request(
                arrivedAt: number == 0 ? Double(client) * 0.01 : .infinity, entry: 0, input: Double(tokens),
                output: Double(Int.random(in: 10...120, using: &random)), prefix: Double(tokens),
                conversation: number / turns * clients + client, isCounted: true,
                next: index + clients < count ? index + clients : nil, user: users.user(of: client),
                isRow: users.sendsRows(client), isStream: users.streams && !users.sendsRows(client))
        }
        var study = RoutingStudy(name: "", description: "", sites: [], workload: Workload(.mooncake), load: 1, views: [])
        study.roundTripSeconds = 0.02...0.02
        var inputs = StudyInputs(study, servers: sites.indices.map(server), requests: requests)
        inputs.faults = faults
        inputs.serversHaveMetrics = users.haveMetrics
        return inputs
    }
}
