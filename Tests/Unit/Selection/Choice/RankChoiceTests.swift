import Testing

@testable import Selection

@Suite struct RankChoiceTests {
    private let index = PrefixIndex(capacity: 1 << 14, secret: 0x243f_6a88_85a3_08d3)

    @Test func aRankTakesNoMoreThanItsPartOfOnePromptsSamples() {
        var ranks = RankChoice()
        ranks.resize(ranks: 4)
        let chosen = (0..<100).compactMap { _ in ranks.begin(index.prompt("a")) }
        #expect(chosen.count == 100 && chosen.count { $0 == chosen[0] } < 35)
        for rank in chosen { ranks.end(rank) }
        #expect(ranks.begin(index.prompt("a|bc")) == chosen[0])
        #expect(ranks.begin(index.prompt("")) == nil)
    }
}
