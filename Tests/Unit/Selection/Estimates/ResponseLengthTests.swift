import Testing

@testable import Selection

@Suite struct ResponseLengthTests {
    @Test func nearlyAllLengthsStayBelowTheEstimate() throws {
        var random = SplitMix64(seed: 7)
        var length = ResponseLength()
        for _ in 0..<500 { length.add(Int.random(in: 50...150, using: &random)) }
        let upperEstimate = try #require(length.upperEstimate)
        #expect((0..<1000).count { _ in Int.random(in: 50...150, using: &random) > upperEstimate } < 50)
        #expect(upperEstimate < 250)
    }

    @Test func tooFewSamplesGiveNoEstimate() {
        var length = ResponseLength()
        for count in 1...ResponseLength.minSamples {
            #expect(length.upperEstimate == nil)
            length.add(Int(count))
        }
        #expect(length.upperEstimate != nil)
    }

    @Test func absurdLengthsAreBounded() throws {
        var length = ResponseLength()
        for _ in 0..<20 {
            length.add(.max)
            length.add(.min)
        }
        #expect(try #require(length.upperEstimate) < 1 << 27)
    }

    @Test func estimatesArePerUserAndModel() {
        let lengths = ResponseLengthTable(count: 64)
        let (one, other) = (
            ResponseLengthTable.key(user: "alice", model: "m"), ResponseLengthTable.key(user: "alice", model: "n")
        )
        for _ in 0..<10 { lengths.add(100, to: one) }
        #expect(lengths.upperEstimate(of: one) == 100 && lengths.upperEstimate(of: other) == nil)
        // A table of fixed size: what others do pushes it out, and never becomes its own.
        for index in 0..<1000 { lengths.add(9, to: ResponseLengthTable.key(user: "u\(index)", model: "m")) }
        #expect(lengths.upperEstimate(of: one) == nil || lengths.upperEstimate(of: one) == 100)
    }
}
