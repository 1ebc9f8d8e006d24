import Gossip
import Testing

@testable import Selection

@Suite struct WorkTrackerTests {
    private let index = PrefixIndex(capacity: 1 << 14, secret: 0x243f_6a88_85a3_08d3)
    private let place = WorkTracker()

    private func outlook(at seconds: Double) -> Outlook { place.outlook(for: index.prompt(""), now: ChoiceCase.at(seconds)) }

    private func waiting(at seconds: Double) -> Double { outlook(at: seconds).waitingTokens.rounded() }

    @Test func speedsCountOnlyWhatWasRead() {
        place.serve(index.prompt("abcd"), cached: 3000)
        #expect(outlook(at: 1000).readingSpeed?.rounded() == 1000 && outlook(at: 1000).writingSpeed?.rounded() == 50)
        #expect(!outlook(at: 1000).isSpeedOutdated && outlook(at: 2000).isSpeedOutdated)
    }

    @Test func aStreamHoldsUpLaterPromptsUntilItsFirstToken() {
        place.serve(index.prompt("x"))
        let first = place.begin(index.prompt("ab"), isStream: true, now: ChoiceCase.at(1000))
        _ = place.begin(index.prompt("cde"), isStream: false, now: ChoiceCase.at(1000))
        #expect([1000, 1001, 1010].map(waiting) == [5000, 4000, 3000])
        first.answerBegan(now: ChoiceCase.at(1010))
        #expect([1011, 1020].map(waiting) == [2000, 0])
    }

    @Test func overtakingALongPromptIsNoSignOfSpeed() {
        _ = place.begin(index.prompt("abcdefgh"), isStream: true, now: ChoiceCase.at(900))
        place.serve(index.prompt("x"), firstTokenSeconds: 0.1)
        #expect(outlook(at: 903).readingSpeed == nil)
    }

    @Test func aCancelledRequestLeavesNoWork() {
        place.begin(index.prompt("ab"), isStream: true, now: ChoiceCase.at(1000)).end(now: ChoiceCase.at(1000))
        #expect(waiting(at: 1000) == 0 && outlook(at: 1000).running == 0 && outlook(at: 1000).readingSpeed == nil)
    }

    @Test func wholeAnswersTeachBothSpeeds() throws {
        var speed = ServerSpeed()
        for round in 0..<200 {
            let prompt = round % 2 == 0 ? 4000.0 : 300
            let answer = round % 2 == 0 ? 10.0 : 200
            speed.addWhole(promptTokens: prompt, answerTokens: answer, seconds: prompt / 200 + answer / 10)
        }
        #expect((180...220).contains(try #require(speed.reading)))
        #expect((9...11).contains(try #require(speed.writing)))
    }

    @Test func oneStallDoesNotCondemnAServer() throws {
        var speed = ServerSpeed()
        for _ in 0..<20 { speed.addReading(tokens: 1000, seconds: 1) }
        speed.addReading(tokens: 1000, seconds: 600)
        speed.addReading(tokens: 5, seconds: 1)
        #expect(try #require(speed.reading) > 700)
    }

    @Test func whatWasSentSinceAReportIsAddedAndGossipDoesNotEraseIt() {
        let report = WorkReport(servers: 2, leastTokens: 0, otherTokens: 2000, readingSpeed: 1000, writingSpeed: nil)
        place.apply(report, now: ChoiceCase.at(1000))
        #expect(waiting(at: 1000) == 0)
        _ = place.begin(index.prompt("abcde"), isStream: true, now: ChoiceCase.at(1000))
        #expect(waiting(at: 1000) == 2000)
        _ = place.begin(index.prompt("f"), isStream: true, now: ChoiceCase.at(1000))
        place.apply(gossiped: report, now: ChoiceCase.at(1000))
        #expect([1000, 1001, 1009].map(waiting) == [3000, 2000, 0])
    }

    @Test(arguments: [Double.nan, .infinity, -.infinity, -1, 0, 1e-300, 1e300]) func anyReportGivesASoundEstimate(
        number: Double
    ) {
        place.apply(
            WorkReport(servers: .min, leastTokens: number, otherTokens: number, readingSpeed: number, writingSpeed: number),
            now: 1)
        let outlook = outlook(at: 1)
        #expect(WorkEstimator(index.prompt("a"), answerTokens: .max, among: [outlook]).estimate(outlook).isInRange)
    }
}
