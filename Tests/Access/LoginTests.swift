import API
import Gossip
import Testing

@testable import Access

private let now: UInt64 = 2_000_000_000
private let alice = UserIdentity(
    subject: "9c8f", username: "alice@anl.gov", domain: "anl.gov", groups: ["g1"], authenticatedAt: now - 86_400)

@Suite struct SiteScopeTests {
    private let a = SiteScope(site: "a", scope: "A", apis: ["https://a1"])
    private let b = SiteScope(site: "b", scope: "B", apis: ["https://b1"])
    private let b2 = SiteScope(site: "b", scope: "B", apis: ["https://b2"])

    @Test func nodesOfOneSiteStandTogether() {
        let credible = SiteScope.credibleClaims([a, b, b2, b], site: "a", scope: "A", isShared: false)
        #expect(credible == [a, SiteScope(site: "b", scope: "B", apis: ["https://b1", "https://b2"])])
    }

    @Test func aScopeThatTwoSitesClaimIsNobodys() {
        let thief = SiteScope(site: "t", scope: "B", apis: ["https://t1"])
        #expect(SiteScope.credibleClaims([a, b, thief], site: "a", scope: "A", isShared: false) == [a])
        #expect(SiteScope.credibleClaims([a, thief, b], site: "a", scope: "A", isShared: true) == [a])
        #expect(SiteScope.credibleClaims([b, thief], site: "a", scope: nil, isShared: true) == [])
        // Not even while the site that it belongs to is away.
        let away = SiteScope(site: "b", scope: "B", apis: [])
        #expect(SiteScope.credibleClaims([a, away, thief], site: "a", scope: "A", isShared: false) == [a])
        #expect(SiteScope.credibleClaims([a, away, b2], site: "a", scope: "A", isShared: false) == [a, b2])
    }

    @Test func theOwnScopeIsTheOwnSitesUnlessItIsShared() {
        let other = SiteScope(site: "b", scope: "A", apis: ["https://b1"])
        let sibling = SiteScope(site: "a", scope: "A", apis: ["https://a2"])
        let own = SiteScope(site: "a", scope: "A", apis: ["https://a1", "https://a2"])
        #expect(SiteScope.credibleClaims([a, other, sibling], site: "a", scope: "A", isShared: false) == [own])
        #expect(SiteScope.credibleClaims([a, other, sibling], site: "a", scope: "A", isShared: true) == [own, other])
    }
}

@Suite struct LoginStateTests {
    @Test func aStateIsOneBrowsersAndGoodOnce() {
        let states = LoginStates()
        let begun = states.begin(nowSeconds: now)
        let other = states.begin(nowSeconds: now)
        #expect(Set([begun.state, begun.browser, begun.verifier, other.state, other.browser, other.verifier]).count == 6)
        #expect(begun.verifier.utf8.count == 43 && begun.browser.utf8.count == 43)
        #expect(states.redeem(begun.state, browser: begun.browser, nowSeconds: now + 599) == begun.verifier)
        #expect(states.redeem(begun.state, browser: begun.browser, nowSeconds: now) == nil)
        // What was tried in another browser is void.
        #expect(states.redeem(other.state, browser: begun.browser, nowSeconds: now) == nil)
        #expect(states.redeem(other.state, browser: other.browser, nowSeconds: now) == nil)
        let late = states.begin(nowSeconds: now)
        #expect(states.redeem(late.state, browser: late.browser, nowSeconds: now + 600) == nil)
        // Another process' states are of no use, nor any that were changed.
        let strange = LoginStates().begin(nowSeconds: now)
        #expect(states.redeem(strange.state, browser: strange.browser, nowSeconds: now) == nil)
        let fine = states.begin(nowSeconds: now)
        for wrong in ["", "B" + fine.state.dropFirst(), fine.state + "A", String(fine.state.dropLast(2)), "é", "=="] {
            #expect(states.redeem(wrong, browser: fine.browser, nowSeconds: now) == nil)
        }
    }

    @Test func aTicketIsOneBrowsersAndGoodOnce() {
        let states = LoginStates()
        let name = states.admit(alice, browser: "b1", nowSeconds: now)
        #expect(states.take(name + "x", browser: "b1", nowSeconds: now) == nil)
        #expect(states.take(name, browser: "b1", nowSeconds: now + 599) == alice)
        #expect(states.take(name, browser: "b1", nowSeconds: now) == nil)
        let other = states.admit(alice, browser: "b1", nowSeconds: now)
        #expect(states.take(other, browser: "b2", nowSeconds: now) == nil)
        #expect(states.take(other, browser: "b1", nowSeconds: now) == nil)
        let late = states.admit(alice, browser: "b1", nowSeconds: now)
        #expect(states.take(late, browser: "b1", nowSeconds: now + 600) == nil)
    }

    @Test func noNumberOfLoginsHoldsOthersOut() {
        let states = LoginStates()
        let first = states.begin(nowSeconds: now)
        // Begun by whoever, any number: nothing is kept of them.
        for _ in 0..<10_000 { _ = states.begin(nowSeconds: now) }
        #expect(states.redeem(first.state, browser: first.browser, nowSeconds: now) == first.verifier)
        // Those who are back are bounded, and so are the used states: the oldest go.
        let oldest = states.admit(alice, browser: "b", nowSeconds: now)
        var last = oldest
        for _ in 0..<LoginStates.maxTickets { last = states.admit(alice, browser: "b", nowSeconds: now) }
        #expect(states.take(oldest, browser: "b", nowSeconds: now) == nil)
        #expect(states.take(last, browser: "b", nowSeconds: now) == alice)
        for _ in 0..<LoginStates.maxUsedStates + 1 {
            let begun = states.begin(nowSeconds: now)
            #expect(states.redeem(begun.state, browser: begun.browser, nowSeconds: now) == begun.verifier)
        }
    }

    @Test func whatComesFromOutsideIsTextOnThePage() {
        let page = LoginPage.form(user: "<script>\"'&", site: "x", ticket: "t", maximumDays: 7)
        #expect(page.contains("&lt;script&gt;&quot;&#39;&amp;"))
        #expect(!page.contains("<script"))
    }
}
