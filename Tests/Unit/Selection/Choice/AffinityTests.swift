import Gossip
import Testing

@testable import Selection

@Suite struct AffinityTests {
    private typealias Case = ChoiceCase

    @Test func aLongPromptGoesWhereItIsCachedAndAShortOneStaysHome() {
        let sites = [Case.site("home", local: true), Case.site("a", roundTrip: 0.02), Case.site("b", roundTrip: 0.001)]
        func pick(_ tokens: Int, _ servedBy: UInt32) -> Choice.Picked? {
            let needs = Case.needs {
                $0.affinity = 5
                $0.servedBy = servedBy
            }
            var loads = sites.loads
            for index in loads.indices { loads[index].outlook = Outlook(newTokens: Double(tokens)) }
            var random = SplitMix64(seed: 1)
            return Choice().pick(sites, loads.span, for: needs, now: Case.at(1001), random: &random)
        }
        #expect(pick(20_000, sites[1].tag) == Choice.Picked(index: 1, reason: .affinity, hasRoom: true))
        #expect(pick(50, sites[1].tag)?.reason == .home)
        #expect(pick(20_000, sites[0].tag)?.reason == .home)
        // No node has it cached.
        #expect(pick(20_000, 0)?.reason == .home)
        // Where it is cached all slots are taken.
        sites[1].load.update(slots: 10, running: 10, waiting: 0, now: Case.at(1000.95))
        #expect(pick(20_000, sites[1].tag)?.reason == .home)
    }

    /// Nodes choose the same site without coordination. Removing a site moves only its own keys.
    @Test func allNodesSpillToTheSameSite() {
        let names = (0..<12).map { "s\($0)" }
        func place(_ key: UInt64, without missing: String? = nil, entry: String) -> String? {
            let sites = names.filter { $0 != missing && $0 != entry }.map { Case.site($0, roundTrip: 0.02) }
            let home = Case.site(entry, running: 10, local: true)
            let needs = Case.needs {
                $0.affinity = key
                $0.promptTokens = 20_000
            }
            return Case.pick([home] + sites, needs, seed: key).map { ([home] + sites)[$0.index].node.site }
        }
        var places: [String: Int] = [:]
        for key in UInt64(1)...600 {
            let key = AffinityKey.mix(key)
            guard let found = place(key, entry: "x") else { return #expect(Bool(false), "nothing was found") }
            #expect(place(key, entry: "y") == found)
            let missing = found == "s3" ? "s4" : "s3"
            #expect(place(key, without: missing, entry: "x") == found)
            places[found, default: 0] += 1
        }
        #expect(places.count == names.count)
        // Each of twelve has 50 in the mean; the deviation is 7.
        for count in places.values { #expect((20...85).contains(count)) }
    }
}
