import Testing

@testable import Selection

@Suite struct DistanceTests {
    private typealias Case = ChoiceCase

    @Test(arguments: [(0, 1), (13_000, 1), (20_000, 2), (50_000, 3), (400_000, 5), (2_000_000, 8)])
    func aBodyTakesAsManyRoundTripsAsSlowStartNeeds(bytes: Int, trips: Int) {
        #expect(Case.needs { $0.bodyBytes = bytes }.roundTrips == trips)
    }

    @Test func aLargeBodyGoesToTheNearerSiteUnlessTheOtherHasItsLastTurn() {
        let sites = [
            Case.site("near", running: 1, slots: 256, roundTrip: 0.02), Case.site("far", slots: 256, roundTrip: 0.04),
        ]
        #expect(Case.pick(sites, Case.needs { $0.bodyBytes = 1000 })?.index == 1)
        var large = Case.needs { $0.bodyBytes = 2_000_000 }
        #expect(Case.pick(sites, large)?.index == 0)
        #expect(Case.pick(sites, Decision.Request(large).needs)?.index == 0)
        large.servedBy = sites[1].tag
        #expect(Case.pick(sites, large)?.index == 1)
    }
}
