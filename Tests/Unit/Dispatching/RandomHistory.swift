import Gossip

/// What one seed draws: the servers of some sites, their users, and what goes wrong.
struct RandomHistory {
    enum Fault {
        /// A server does nothing for this long once it has its first request, as vLLM does while it compiles kernels.
        case slowFirstAnswer(server: Int, seconds: Double)
        case stall(server: Int, seconds: Double)
        /// A server is away for this long. At time 0, it is one that joins later.
        case outage(server: Int, seconds: Double)
        /// Another client keeps a queue at a server.
        case outsideLoad(server: Int, seconds: Double)
        /// A site's node answers nobody, so that requests to it fail.
        case siteStall(site: Int, seconds: Double)
    }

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
    private(set) var faults: [(at: Double, fault: Fault)] = []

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
            let fault: Fault = oneOf(
                .slowFirstAnswer(server: server, seconds: stall), .stall(server: server, seconds: stall),
                .outage(server: server, seconds: 20), .outsideLoad(server: server, seconds: 40),
                .siteStall(site: sites[server], seconds: 5))
            if case .siteStall(site: 0, _) = fault { continue }
            faults.append((at, fault))
        }
    }
}
