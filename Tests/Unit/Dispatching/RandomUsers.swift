import Gossip

/// Who a history's clients are, and what the node sees of them. By default each is a user of its own, who streams from vLLM.
struct RandomUsers {
    /// The number of clients in each group of four that are one user's agents, and the number that send batch rows.
    private var agents = 0
    private var rows = 0
    private(set) var streams = true
    private(set) var haveMetrics = true

    init() {}

    init(seed: UInt64) {
        var random = SeededGenerator(seed: ~seed)
        agents = .random(in: 0...3, using: &random)
        rows = .random(in: 0...1, using: &random)
        streams = Int.random(in: 0..<3, using: &random) > 0
        haveMetrics = Int.random(in: 0..<3, using: &random) > 0
    }

    func sendsRows(_ client: Int) -> Bool { 3 - client % 4 < rows }

    func user(of client: Int) -> UInt64 {
        if sendsRows(client) { return 0 }
        return client % 4 < agents ? 1 : UInt64(2 + client)
    }
}
