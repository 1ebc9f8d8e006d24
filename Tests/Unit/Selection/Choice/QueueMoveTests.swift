import Testing

@testable import Selection

@Suite struct QueueMoveTests {
    @Test(
        arguments: [
            (1, LiveLoad.Sample(slots: 4, running: 0, waiting: 0, heard: 1), 1),
            (100, LiveLoad.Sample(slots: 4, running: 1, waiting: 0, heard: 1), 3),
            (100, LiveLoad.Sample(slots: 1024, running: 0, waiting: 0, heard: 1), 50),
            // The half that has moved is in no report yet.
            (50, LiveLoad.Sample(slots: 1024, running: 0, waiting: 0, sentSince: 50, heard: 1), 0),
            (100, LiveLoad.Sample(slots: 1024, running: 9, waiting: 1, heard: 1), 0),
            (100, LiveLoad.Sample(slots: 4, running: 4, waiting: 0, heard: 1), 0),
            (100, LiveLoad.Sample(slots: 4, running: 0, waiting: 0), 0),
        ] as [(Int, LiveLoad.Sample, Int)])
    func halfOfAQueueFillsFreeSlots(waiting: Int, load: LiveLoad.Sample, moves: Int) {
        #expect(QueueMove.count(waiting: waiting, to: load) == moves)
    }

    @Test(arguments: [(100, 1.9, false), (100, 2, true), (80_000, 9, false), (80_000, 10, true)] as [(Int, Double, Bool)])
    func aLongPromptWaitsLongerForItsCache(tokens: Int, seconds: Double, isDue: Bool) {
        var needs = RequestNeeds(model: "m")
        needs.promptTokens = tokens
        #expect(QueueMove.isDue(needs, waitedSeconds: seconds) == isDue)
    }
}
