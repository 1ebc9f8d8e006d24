import Gossip
import Testing

@testable import Routing
@testable import Selection

@Suite struct ReplicaQuotasTests {
    private static let request = QuotaRequest(user: RequestUser(UserIdentity(subject: "a", username: "a")), model: "m")

    /// Replicas whose messages take a random number of turns.
    private func replicas(_ count: Int, limit: Int) -> [QuotaRules] {
        var rule = QuotaRule(name: "all")
        rule.tokensPerMonth = limit
        let all = (0..<count).map { number in
            (
                node: NodeID(site: "a", node: "n\(number)"),
                rules: QuotaRules([rule], site: "a", ledger: QuotaLedger(isReplica: true))
            )
        }
        for (me, rules) in all {
            let others = all.filter { $0.node != me }
            rules.replicas?.connect(
                ReplicaQuotas.Link {
                    others.map(\.node)
                } exchange: { question in
                    var answers: [(node: NodeID, answer: ReplicaQuotas.Answer)] = []
                    for (node, other) in others {
                        for _ in 0..<Int.random(in: 0..<4) { await Task.yield() }
                        if let answer = other.replicas?.answer(question, from: me) { answers.append((node, answer)) }
                    }
                    await Task.yield()
                    return answers
                } countInFlight: { _ in
                    0
                })
        }
        return all.map(\.rules)
    }

    private static func take(_ tokens: Int, at rules: QuotaRules) async -> Bool {
        (try? await rules.take(request, TokenEstimate(expected: tokens, minimum: tokens), now: 0, deadline: .max)) != nil
    }

    @Test(arguments: 1...40)
    func requestsAtAllReplicasAtOnceNeverExceedTheLimitAndLeaveNothing(limit: Int) async {
        let site = replicas(3, limit: limit)
        var granted = await withTaskGroup(of: Bool.self) { group in
            for turn in 0..<60 { group.addTask { await Self.take(1, at: site[turn % 3]) } }
            return await group.reduce(0) { $0 + ($1 ? 1 : 0) }
        }
        #expect(granted <= limit)
        // One that has met another's brief reservation would wait, and try again.
        while await Self.take(1, at: site[granted % 3]) { granted += 1 }
        #expect(granted == limit)
    }

    @Test func aReplicaOfVersion05KeepsItsCounts() {
        let wall = QuotaLedger.wall
        func key(_ rule: String, _ window: QuotaKey.Window, site: String? = "a") -> QuotaKey {
            QuotaKey(rule: rule, subject: "all", unit: .tokens, window: window, site: site)
        }
        func count(_ key: QuotaKey, _ taken: Int) -> QuotaSnapshot.Count {
            let quota = Quota(key: key, limit: 100, isShared: true)
            return QuotaSnapshot.Count(quota: quota, window: key.window.number(at: wall), taken: taken, borrowed: 5)
        }
        var month = MonthlyUsage(key("own", .month), limit: 100, wall: wall)
        month.add(40, takenAt: wall)
        let shared = count(key("shared", .day), 30)
        var saved = QuotaSnapshot(
            at: wall,
            counts: [count(key("own", .day), 10), count(key("guests", .day), 20), shared, count(month.todaysKey, 40)])
        saved.months = [month]

        saved.dissolveShares(of: NodeID(site: "a", node: "n"), sharedRules: ["shared"], peerRules: ["guests", "shared"])
        #expect(saved.counts == [shared])
        let ledger = QuotaLedger(memory: QuotaLedger(memory: saved, isReplica: true).memory(), isReplica: true)
        let left = [key("own", .day, site: nil), key("guests", .day), key("own", .month, site: nil)].map {
            ledger.counter(of: $0, limit: 100, isShared: false).status(nowMilliseconds: wall).remaining
        }
        #expect(left == [90, 80, 60])
    }

    @Test func noTallyOfAReplicaOverflows() async {
        let site = replicas(1, limit: 10)
        let key = QuotaKey(rule: "all", subject: "all", unit: .tokens, window: .month)
        let tallies = [Int.max, .max, .min].enumerated().map { process, amount in
            ReplicaTally(
                process: UInt64(process), version: .max, window: key.window.number(at: QuotaLedger.wall), taken: amount,
                reserved: ReservedTokens(amount: 0, doubt: amount))
        }
        let answer = ReplicaQuotas.Answer(process: 0, counts: [ReplicaTallies(key: key, limit: .min, tallies: tallies)])
        site[0].replicas?.catchUp(with: answer, of: NodeID(site: "a", node: "other"))
        #expect(await !Self.take(1, at: site[0]))
    }
}
