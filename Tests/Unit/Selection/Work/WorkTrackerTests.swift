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
    }

    /// The choices of other places after which this one is tried again.
    private func passesUntilTrial(at seconds: Double = 903) -> Int? {
        (0..<2000).first { _ in outlook(at: seconds).isSpeedDoubted }
    }

    @Test func aSpeedThatHoldsIsTestedEverMoreRarelyButNeverForEver() {
        let passes = (0..<10).map { number in
            place.serve(index.prompt("x", owner: "user \(number)"))
            return passesUntilTrial()
        }
        #expect(passes == [4, 8, 16, 32, 64, 128, 256, 512, 512, 512])
        place.serve(index.prompt("y"))
        #expect(passesUntilTrial(at: 2000) == 4)
    }

    @Test func aTrialReplacesASpeedThatItDisproves() {
        for letters in ["a", "b", "c"] { place.serve(index.prompt(letters), firstTokenSeconds: 10) }
        #expect(passesUntilTrial(at: 920) != nil)
        place.serve(index.prompt("d"), firstTokenSeconds: 0.1, at: 920)
        #expect(outlook(at: 930).readingSpeed?.rounded() == 10_000)
    }

    @Test func anIdleServerStopsReportingItsSpeedSoThatOtherNodesTryIt() throws {
        place.serve(index.prompt("a"), firstTokenSeconds: 14)
        let entry = WorkTracker()
        entry.serve(index.prompt("a"), firstTokenSeconds: 14)
        let doubts = try [915.0, 917].map { seconds in
            let now = ChoiceCase.at(seconds)
            entry.apply(try #require(WorkTracker.report(on: [place], now: now)), now: now)
            return (0..<100).contains { _ in entry.outlook(for: index.prompt(""), now: now).isSpeedDoubted }
        }
        #expect(doubts == [false, true])
    }

    @Test func aSlowFirstAnswerIsForgottenWithTheSecond() {
        var speed = ServerSpeed()
        speed.addReading(tokens: 2000, seconds: 14)
        speed.addReading(tokens: 2000, seconds: 0.1)
        #expect(speed.reading?.rounded() == 20_000)
    }

    @Test func aFullMemoryCountsAsAWait() {
        let waits = [0.5, 0.8, 1].map { share in
            place.observeMemory(usedShare: share, tokens: nil)
            return waiting(at: 1000) / ServerSpeed.typicalReading
        }
        #expect(waits == [0, 0.5, 1])
    }

    @Test func othersRequestsCountOnceTwoPollsShowThem() {
        let report = (running: 16, waiting: 40)
        place.observe(report, ownRequests: 6)
        #expect(waiting(at: 1000) == 0)
        place.observe(report, ownRequests: 6)
        #expect(waiting(at: 1000) == 40_000 && outlook(at: 1000).running == 10)
        place.observe(report, ownRequests: 56)
        #expect(waiting(at: 1000) == 0 && outlook(at: 1000).running == 0)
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
