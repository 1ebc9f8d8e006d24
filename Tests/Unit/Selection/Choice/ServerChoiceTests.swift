import Testing

@testable import Selection

@Suite struct ServerChoiceTests {
    private let index = PrefixIndex(capacity: 1 << 14, secret: 0x243f_6a88_85a3_08d3)
    private let servers = [WorkTracker(), WorkTracker()]

    private func choose(_ prompt: PromptPrefixes, at seconds: Double = 1000) -> Int? {
        let options = servers.indices.map {
            ServerChoice.Option(member: $0, work: servers[$0], pacer: nil, slots: 256, taken: 0, occupancy: 0)
        }
        return ServerChoice(among: options, prompt: prompt, answerTokens: 200, mayWait: true, now: ChoiceCase.at(seconds))?
            .member
    }

    /// Leaves so many answers running there.
    private func occupy(_ server: Int, answers: Int, since seconds: Double) {
        for _ in 0..<answers {
            let request = servers[server].begin(index.prompt(""), isStream: true, now: ChoiceCase.at(seconds))
            request.answerBegan(now: ChoiceCase.at(seconds))
        }
    }

    @Test func newTextGoesToTheServerThatHasGotLessOfIt() {
        servers[0].serve(index.prompt("abc"))
        #expect(choose(index.prompt("xyz")) == 1)
        #expect(choose(index.prompt("abcd")) == 0)
    }

    @Test(arguments: [("a|bcdefghij", 900.0, 1), ("a|bcdefghij", 1000, 0), ("abcdefghi|j", 900, 0)])
    func aLongConversationMovesToAServerThatHasLackedWorkForAWhile(_ letters: String, _ busySince: Double, _ server: Int) {
        servers[0].serve(index.prompt(String(letters.dropLast())), firstTokenSeconds: 0.5, at: 800)
        occupy(0, answers: 20, since: busySince)
        #expect(choose(index.prompt(letters)) == server)
    }

    @Test(arguments: [(8000, nil, 1), (8000, 100, 0), (100, nil, 0)] as [(Int, Int?, Int)])
    func samplesWithLongAnswersSpread(_ usualTokens: Int, _ maxTokens: Int?, _ server: Int) {
        servers[0].serve(index.prompt("abcd"), firstTokenSeconds: 0.5)
        occupy(0, answers: 6, since: 1000)
        let answer = PromptPrefixes.Answer.text(usualTokens: usualTokens, maxTokens: maxTokens)
        #expect(choose(index.prompt("abcd", answer: answer)) == server)
    }

    @Test(arguments: [(0, 1), (1, 0)]) func onlyAnIdleServerReadsASlowPromptAgain(running: Int, server: Int) {
        servers[0].serve(index.prompt("abcd"), firstTokenSeconds: 3)
        occupy(0, answers: 6, since: 1000)
        for other in servers.indices.dropFirst() { occupy(other, answers: running, since: 1000) }
        #expect(choose(index.prompt("abcd", answer: .text(usualTokens: 8000, maxTokens: nil))) == server)
    }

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
