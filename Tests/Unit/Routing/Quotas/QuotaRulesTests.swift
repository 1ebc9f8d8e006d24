import Gossip
import Testing

@testable import Routing
@testable import Selection

private let bob = RequestUser(UserIdentity(subject: "b0b", username: "bob@anl.gov"))
private let carol = RequestUser(UserIdentity(subject: "ca01", username: "carol@anl.gov"))

@Suite struct QuotaRulesTests {
    private let now: UInt64 = 2_000_000_000_000
    private let alice = RequestUser(UserIdentity(subject: "9c8f", username: "alice@anl.gov"))

    private func request(_ model: String = "m") -> QuotaRequest { QuotaRequest(user: alice, model: model) }

    private func take(
        _ rules: QuotaRules, _ request: QuotaRequest? = nil, _ tokens: Int = 100
    ) async throws(QuotaRefusal) -> QuotaReservation? {
        try await rules.take(
            request ?? self.request(), TokenEstimate(expected: tokens, minimum: tokens), now: now, deadline: .max)
    }

    private func refusal(_ rules: QuotaRules, _ tokens: Int = 100) async -> QuotaRefusal? {
        do throws(QuotaRefusal) {
            _ = try await take(rules, nil, tokens)
            return nil
        } catch { return error }
    }

    /// The lowest remaining amount among a reservation's counters of one unit.
    private func left(_ reservation: QuotaReservation, _ unit: QuotaKey.Unit) -> Int? {
        reservation.meters.compactMap { meter in
            guard case .counted(let counter, unit, _) = meter.count else { return nil }
            return counter.status(nowMilliseconds: now).remaining
        }.min()
    }

    /// Batches leave a quarter of each limit for interactive requests.
    @Test func batchRequestsLeaveHeadroom() async throws {
        let rules = QuotaRules(
            [QuotaRule(name: "user", each: .user, requestsPerMinute: 8)], site: "alpha", ledger: QuotaLedger())
        func takes(leavesHeadroom: Bool) async -> Bool {
            let tokens = TokenEstimate(expected: 1, minimum: 1)
            return
                (try? await rules.take(request(), tokens, leavesHeadroom: leavesHeadroom, now: now, deadline: .max)) != nil
        }
        for _ in 0..<6 { #expect(await takes(leavesHeadroom: true)) }
        #expect(await !takes(leavesHeadroom: true))
        for _ in 0..<2 { #expect(await takes(leavesHeadroom: false)) }
        #expect(await !takes(leavesHeadroom: false))
    }

    /// Otherwise a large batch request would never run.
    @Test func aBatchRequestMayUseAllOfAnUnusedLimit() async throws {
        let rules = QuotaRules([QuotaRule(name: "all", tokensPerMinute: 100)], site: "alpha", ledger: QuotaLedger())
        let tokens = TokenEstimate(expected: 90, minimum: 90)
        #expect(try await rules.take(request(), tokens, leavesHeadroom: true, now: now, deadline: .max) != nil)
    }

    @Test(arguments: [false, true])
    func aBatchMayUseTheLastTokenOfABudget(isMonthly: Bool) async throws {
        var rule = QuotaRule(name: "budget")
        if isMonthly { rule.tokensPerMonth = 100 } else { rule.tokensPerDay = 100 }
        let rules = QuotaRules([rule], site: "alpha", ledger: QuotaLedger())
        let tokens = TokenEstimate(expected: 10, minimum: 10)
        for _ in 0..<10 {
            try #require(try await rules.take(request(), tokens, leavesHeadroom: true, now: now, deadline: .max)).settle(10)
        }
        #expect(await refusal(rules, 1)?.reason == .spent)
    }

    @Test func aBudgetIsSpentOnlyByTokensThatWereUsed() async throws {
        let rules = QuotaRules([QuotaRule(name: "day", tokensPerDay: 150)], site: "alpha", ledger: QuotaLedger())
        let running = try #require(try await take(rules))
        let busy = try #require(await refusal(rules))
        #expect(busy.reason == .busy && busy.code == "rate_limit_exceeded" && busy.retryAfterSeconds == 1)
        #expect(rules.refusals.allSatisfy { $0.count == 0 })
        running.settle(100)
        let spent = try #require(await refusal(rules))
        #expect(spent.reason == .spent && spent.code == "insufficient_quota")
    }

    @Test(arguments: [(100_000, 3), (64_000, 2), (63_999, 1), (500, 1)])
    func answersOfUnknownLengthRunAsFarAsTheLongestFit(budget: Int, atOnce: Int) async {
        let rules = QuotaRules([QuotaRule(name: "day", tokensPerDay: budget)], site: "alpha", ledger: QuotaLedger())
        let tokens = TokenEstimate(expected: 1000, minimum: 10, longest: 32_000)
        var running = 0
        for _ in 0..<10 where (try? await rules.take(request(), tokens, now: now, deadline: .max)) != nil { running += 1 }
        #expect(running == atOnce)
    }

    @Test func nobodyWaitsForABudgetThatIsExceededAlready() async throws {
        let rules = QuotaRules([QuotaRule(name: "day", tokensPerDay: 1000)], site: "alpha", ledger: QuotaLedger())
        _ = try await take(rules)
        try #require(try await take(rules)).settle(1000)
        #expect(await refusal(rules, 1)?.reason == .spent)
    }

    @Test func aGuessDoesNotKeepARequestFromTheLastTokens() async throws {
        let rules = QuotaRules([QuotaRule(name: "day", tokensPerDay: 1000)], site: "alpha", ledger: QuotaLedger())
        try #require(try await take(rules)).settle(900)
        let tokens = TokenEstimate(expected: 500, minimum: 10)
        try #require(try await rules.take(request(), tokens, now: now, deadline: .max)).settle(95)
        let refused = await #expect(throws: QuotaRefusal.self) {
            _ = try await rules.take(request(), tokens, now: now, deadline: .max)
        }
        #expect(refused?.reason == .spent && refused?.appliedQuotas.tokens?.remaining == 5)
    }

    /// 250 tokens under a limit of 100 take this minute, the next, and half of the third.
    @Test(arguments: [false, true])
    func aRequestLargerThanAMinutesLimitIsPaidOffAfterwards(isShared: Bool) async throws {
        let rule = QuotaRule(name: "minute", tokensPerMinute: 100, isShared: isShared)
        let rules = QuotaRules([rule], site: "alpha", ledger: QuotaLedger())
        let start = now / 60_000 * 60_000
        func take(_ tokens: Int, minute: UInt64) async throws(QuotaRefusal) -> QuotaReservation? {
            let estimate = TokenEstimate(expected: tokens, minimum: tokens)
            return try await rules.take(request(), estimate, now: start + minute * 60_000, deadline: 0)
        }
        try #require(try await take(60, minute: 0)).settle(60)
        let early = await #expect(throws: QuotaRefusal.self) { _ = try await take(250, minute: 0) }
        #expect(early?.retryAfterSeconds == 60)
        try #require(try await take(250, minute: 1)).settle(250)
        let indebted = await #expect(throws: QuotaRefusal.self) { _ = try await take(1, minute: 1) }
        #expect(indebted?.retryAfterSeconds == 120)
        await #expect(throws: QuotaRefusal.self) { _ = try await take(1, minute: 2) }
        #expect(try await take(10, minute: 3)?.appliedQuotas.tokens?.remaining == 40)
    }

    @Test func anAnswerThatOutlastsItsMinuteIsStillCharged() async throws {
        let rules = QuotaRules([QuotaRule(name: "minute", tokensPerMinute: 1000)], site: "alpha", ledger: QuotaLedger())
        try #require(try await take(rules)).settle(700, now: now + 60_000)
        let next = try await rules.take(request(), TokenEstimate(expected: 1, minimum: 1), now: now + 60_000, deadline: .max)
        #expect(next?.appliedQuotas.tokens?.remaining == 399)
    }

    @Test func deferredChargesCount() async throws {
        let rules = QuotaRules([QuotaRule(name: "all", tokensPerDay: 1000)], site: "alpha", ledger: QuotaLedger())
        rules.charge(950, for: "a", otherwise: request(), now: now)
        #expect(await refusal(rules, 51) != nil)
        #expect(await refusal(rules, 50) == nil)
    }

    @Test func aRefusalReturnsWhatOtherRulesReserved() async throws {
        let rules = QuotaRules(
            [
                QuotaRule(name: "wide", each: .user, requestsPerMinute: 10, tokensPerMinute: 1000, concurrentRequests: 2),
                QuotaRule(name: "narrow", tokensPerDay: 150),
            ], site: "alpha", ledger: QuotaLedger())
        let first = try #require(try await take(rules))
        for _ in 0..<5 {
            let refused = try #require(await refusal(rules))
            #expect(refused.unit == .tokens && refused.reason == .busy && refused.message.contains("narrow"))
        }
        #expect(left(first, .requests) == 9)
        #expect(
            first.appliedQuotas.tokens
                == QuotaStatus(limit: 150, remaining: 50, resetSeconds: first.appliedQuotas.tokens?.resetSeconds ?? -1))
        #expect(first.appliedQuotas.requests?.limit == 10 && first.appliedQuotas.requests?.remaining == 9)
        // It used less than was thought: others may have the rest.
        first.settle(40)
        #expect(left(first, .tokens) == 110)
        let second = try #require(try await take(rules))
        second.settle(nil)
        #expect(left(first, .tokens) == 110)
        #expect(left(first, .requests) == 9)
    }

    @Test func inFlightRequestsCountUntilTheyEnd() async throws {
        let rules = QuotaRules(
            [QuotaRule(name: "one", each: .user, concurrentRequests: 1)], site: "alpha", ledger: QuotaLedger())
        let first = try #require(try await take(rules))
        let refused = try #require(await refusal(rules))
        #expect(refused.retryAfterMilliseconds == 1000 && refused.unit == .requests)
        // The same user by another model, which is another request to the cache.
        await #expect(throws: QuotaRefusal.self) { _ = try await take(rules, request("n")) }
        first.settle(0)
        let second = try #require(try await take(rules, request("n")))
        second.settle(0)
    }

    @Test func countsSurviveReplacingTheRules() async throws {
        let rules = QuotaRules(
            [QuotaRule(name: "all", requestsPerMinute: 3)], site: "alpha", ledger: QuotaLedger())
        try #require(try await take(rules)).settle(100)
        rules.replace(with: [QuotaRule(name: "all", requestsPerMinute: 2)])
        try #require(try await take(rules)).settle(100)
        #expect(await refusal(rules)?.appliedQuotas.requests?.limit == 2)
        rules.replace(with: [])
        #expect(rules.isEmpty)
        #expect(try await take(rules) == nil)
    }

    @Test func permanentRefusalsHaveNoRetryAfter() async throws {
        let none = QuotaRules([QuotaRule(name: "none", requestsPerMinute: 0)], site: "alpha", ledger: QuotaLedger())
        let refused = try #require(await refusal(none))
        #expect(refused.retryAfterMilliseconds == nil && refused.code == "insufficient_quota")
        #expect(refused.message.contains("ask the operators of site alpha"))
        let small = QuotaRules([QuotaRule(name: "small", tokensPerDay: 99)], site: "alpha", ledger: QuotaLedger())
        let large = try #require(await refusal(small))
        #expect(large.retryAfterMilliseconds == nil && large.reason == .tooLarge)
    }

    @Test(
        "each user, key, project and model has its own count",
        arguments: [
            (.user, QuotaRequest(user: bob, key: "k1", project: "p1", model: "m1")),
            (.key, QuotaRequest(user: carol, key: "k2", project: "p1", model: "m1")),
            (.project, QuotaRequest(user: carol, key: "k1", project: "p2", model: "m1")),
            (.model, QuotaRequest(user: carol, key: "k1", project: "p1", model: "m2")),
        ] as [(QuotaRule.Each, QuotaRequest)])
    func eachHasACountOfItsOwn(_ each: QuotaRule.Each, _ other: QuotaRequest) async throws {
        let first = QuotaRequest(user: carol, key: "k1", project: "p1", model: "m1")
        let rules = QuotaRules(
            [QuotaRule(name: "r", each: each, requestsPerMinute: 1)], site: "alpha", ledger: QuotaLedger())
        _ = try await take(rules, first)
        await #expect(throws: QuotaRefusal.self) { _ = try await take(rules, first) }
        _ = try await take(rules, other)
        await #expect(throws: QuotaRefusal.self) { _ = try await take(rules, other) }
        // What differs in all but that is counted with the first.
        var alike = QuotaRequest(user: bob, key: "k3", project: "p3", model: "m3")
        switch each {
        case .user: alike.user = carol
        case .key: alike.key = "k1"
        case .project: alike.project = "p1"
        case .model: alike.model = "m1"
        case .site, .peer: break
        }
        await #expect(throws: QuotaRefusal.self) { _ = try await take(rules, alike) }
    }

    @Test func peerQuotasArePerSiteAndExemptLocalUsers() async throws {
        let rules = QuotaRules(
            [QuotaRule(name: "guests", each: .peer, tokensPerMinute: 100)], site: "alpha", ledger: QuotaLedger())
        for peer in ["beta", "gamma"] {
            for user in [alice, bob] {
                _ = try await take(rules, QuotaRequest(user: user, model: "m", peer: peer), 50)
            }
            let refused = await #expect(throws: QuotaRefusal.self) {
                _ = try await take(rules, QuotaRequest(user: carol, model: "m", peer: peer), 1)
            }
            #expect(refused?.message.contains("the users of site \(peer) together") == true)
        }
        #expect(try await take(rules) == nil)
    }

    @Test func concurrentRequestsDoNotExceedTheLimit() async {
        let rules = QuotaRules(
            [QuotaRule(name: "r", each: .user, tokensPerMinute: 1000, concurrentRequests: 15)], site: "alpha",
            ledger: QuotaLedger())
        let granted = await withTaskGroup(of: Bool.self) { group in
            for _ in 0..<200 { group.addTask { (try? await self.take(rules, nil, 90)) != nil } }
            return await group.reduce(0) { $0 + ($1 ? 1 : 0) }
        }
        #expect(granted == 11)
    }

    @Test func sharedRulesUseSharedCounters() async throws {
        for isShared in [false, true] {
            let rules = QuotaRules(
                [QuotaRule(name: "r", tokensPerMinute: 1000, isShared: isShared)], site: "alpha", ledger: QuotaLedger())
            let reservation = try #require(try await take(rules))
            guard case .counted(let counter, _, _)? = reservation.meters.first?.count else {
                Issue.record("nothing was counted")
                return
            }
            #expect(counter.isShared == isShared)
        }
    }

    @Test func equalIdentitiesShareCounts() async throws {
        let groups = (0..<500).map { "g\($0)" }
        func assertedRequest(_ groups: [String]) -> QuotaRequest {
            QuotaRequest(user: RequestUser(UserIdentity(subject: "9c8f", username: "a", groups: groups)), model: "m")
        }
        let rules = QuotaRules(
            [QuotaRule(name: "r", each: .user, who: AccessRule(groups: ["g499"]), concurrentRequests: 2)], site: "alpha",
            ledger: QuotaLedger())
        let held = [try await take(rules, assertedRequest(groups)), try await take(rules, assertedRequest(groups))]
        await #expect(throws: QuotaRefusal.self) { _ = try await take(rules, assertedRequest(groups)) }
        // Out of the group, out of its limit.
        #expect(try await take(rules, assertedRequest(groups.dropLast())) == nil)
        for reservation in held { reservation?.settle(1) }
        #expect(try await take(rules, assertedRequest(groups)) != nil)
    }

    @Test func aKeyHasItsOwnLimit() async throws {
        let rules = QuotaRules([], site: "alpha", ledger: QuotaLedger())
        #expect(try await take(rules) == nil)
        let keyed = QuotaRequest(user: alice, key: "k1", keyTokensPerDay: 250, model: "m")
        for _ in 0..<2 { try #require(try await take(rules, keyed)).settle(100) }
        let refused = await #expect(throws: QuotaRefusal.self) { _ = try await take(rules, keyed) }
        #expect(
            refused?.code == "insufficient_quota" && refused?.message.hasPrefix("this key may have 250 tokens a day") == true
        )
        #expect(rules.refusals.map(\.rule) == [""] && rules.refusals.map(\.count) == [1])
        #expect(rules.spentToday(byKey: "k1", of: 250, now: now) == 200)
        #expect(rules.spentToday(byKey: "k2", of: 250, now: now) == 0)
    }
}
