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

    @Test func mergesNodesOfOneSite() {
        let credible = SiteScope.credibleClaims([a, b, b2, b], site: "a", scope: "A", isShared: false)
        #expect(credible == [a, SiteScope(site: "b", scope: "B", apis: ["https://b1", "https://b2"])])
    }

    @Test func dropsScopeClaimedByTwoSites() {
        let thief = SiteScope(site: "t", scope: "B", apis: ["https://t1"])
        #expect(SiteScope.credibleClaims([a, b, thief], site: "a", scope: "A", isShared: false) == [a])
        #expect(SiteScope.credibleClaims([a, thief, b], site: "a", scope: "A", isShared: true) == [a])
        #expect(SiteScope.credibleClaims([b, thief], site: "a", scope: nil, isShared: true) == [])
        // Not even while the site that it belongs to is away.
        let away = SiteScope(site: "b", scope: "B", apis: [])
        #expect(SiteScope.credibleClaims([a, away, thief], site: "a", scope: "A", isShared: false) == [a])
        #expect(SiteScope.credibleClaims([a, away, b2], site: "a", scope: "A", isShared: false) == [a, b2])
    }

    @Test func otherSitesGetOurScopeOnlyIfShared() {
        let other = SiteScope(site: "b", scope: "A", apis: ["https://b1"])
        let sibling = SiteScope(site: "a", scope: "A", apis: ["https://a2"])
        let own = SiteScope(site: "a", scope: "A", apis: ["https://a1", "https://a2"])
        #expect(SiteScope.credibleClaims([a, other, sibling], site: "a", scope: "A", isShared: false) == [own])
        #expect(SiteScope.credibleClaims([a, other, sibling], site: "a", scope: "A", isShared: true) == [own, other])
    }
}

@Suite struct LoginStateTests {
    @Test func stateIsSingleUseAndBoundToBrowser() {
        let states = LoginStates()
        let pending = states.begin(nowSeconds: now)
        let other = states.begin(nowSeconds: now)
        #expect(
            Set([pending.state, pending.browser, pending.verifier, other.state, other.browser, other.verifier]).count == 6)
        #expect(pending.verifier.utf8.count == 43 && pending.browser.utf8.count == 43)
        #expect(states.redeem(pending.state, browser: pending.browser, nowSeconds: now + 599) == pending.verifier)
        #expect(states.redeem(pending.state, browser: pending.browser, nowSeconds: now) == nil)
        // A state that was tried in another browser is consumed.
        #expect(states.redeem(other.state, browser: pending.browser, nowSeconds: now) == nil)
        #expect(states.redeem(other.state, browser: other.browser, nowSeconds: now) == nil)
        let late = states.begin(nowSeconds: now)
        #expect(states.redeem(late.state, browser: late.browser, nowSeconds: now + 600) == nil)
        // Another process's states and tampered ones are rejected.
        let foreign = LoginStates().begin(nowSeconds: now)
        #expect(states.redeem(foreign.state, browser: foreign.browser, nowSeconds: now) == nil)
        let valid = states.begin(nowSeconds: now)
        for wrong in ["", "B" + valid.state.dropFirst(), valid.state + "A", String(valid.state.dropLast(2)), "é", "=="] {
            #expect(states.redeem(wrong, browser: valid.browser, nowSeconds: now) == nil)
        }
    }

    @Test func ticketIsSingleUseAndBoundToBrowser() {
        let states = LoginStates()
        let name = states.issueTicket(alice, browser: "b1", nowSeconds: now)
        #expect(states.redeemTicket(name + "x", browser: "b1", nowSeconds: now) == nil)
        #expect(states.redeemTicket(name, browser: "b1", nowSeconds: now + 599) == alice)
        #expect(states.redeemTicket(name, browser: "b1", nowSeconds: now) == nil)
        let other = states.issueTicket(alice, browser: "b1", nowSeconds: now)
        #expect(states.redeemTicket(other, browser: "b2", nowSeconds: now) == nil)
        #expect(states.redeemTicket(other, browser: "b1", nowSeconds: now) == nil)
        let late = states.issueTicket(alice, browser: "b1", nowSeconds: now)
        #expect(states.redeemTicket(late, browser: "b1", nowSeconds: now + 600) == nil)
    }

    @Test func manyLoginsDoNotLockOthersOut() {
        let states = LoginStates()
        let first = states.begin(nowSeconds: now)
        // Anyone can start any number of logins, because nothing is stored for them.
        for _ in 0..<10_000 { _ = states.begin(nowSeconds: now) }
        #expect(states.redeem(first.state, browser: first.browser, nowSeconds: now) == first.verifier)
        // Tickets and used states are bounded: the oldest are evicted.
        let oldest = states.issueTicket(alice, browser: "b", nowSeconds: now)
        var last = oldest
        for _ in 0..<LoginStates.maxTickets { last = states.issueTicket(alice, browser: "b", nowSeconds: now) }
        #expect(states.redeemTicket(oldest, browser: "b", nowSeconds: now) == nil)
        #expect(states.redeemTicket(last, browser: "b", nowSeconds: now) == alice)
        for _ in 0..<LoginStates.maxUsedStates + 1 {
            let pending = states.begin(nowSeconds: now)
            #expect(states.redeem(pending.state, browser: pending.browser, nowSeconds: now) == pending.verifier)
        }
    }

    @Test func pageEscapesUserInput() {
        let page = LoginPage.form(user: "<script>\"'&", site: "x", ticket: "t", maximumDays: 7)
        #expect(page.contains("&lt;script&gt;&quot;&#39;&amp;"))
        #expect(!page.contains("<script"))
    }
}

@Test(arguments: ["mn_aNONCEb", #"<style nonce="NONCE">"#])
func nonceDoesNotAlterUserText(_ text: String) {
    let page = LoginPage.withNonce(LoginPage.failed(text), "0123")
    #expect(page.contains(LoginPage.escaped(text)))
    #expect(page.contains(#"<style nonce="0123">"#))
}
