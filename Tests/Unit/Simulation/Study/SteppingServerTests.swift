import Testing

@testable import Simulation

@Suite struct SteppingServerTests {
    private struct Arrival {
        var at = 0.0
        let promptTokens: Int
        let answerTokens: Int
    }

    /// A step takes a second, and another for each 16 tokens that it reads.
    private func run(_ arrivals: [Arrival], memoryTokens: Int = 1000) -> (firstTokens: [Double], ends: [Double]) {
        var server = SteppingServer(
            SteppingServer.Hardware(
                stepSeconds: 1, promptTokenSeconds: 1 / 16, requestSeconds: 0, memoryTokens: memoryTokens, stepTokens: 64))
        var firstTokens = arrivals.map { _ in -1.0 }
        var ends = firstTokens
        var coming = Array(arrivals.enumerated())[...]
        var now = 0.0
        while let due = [coming.first?.element.at, server.dueAt].compactMap(\.self).min() {
            now = max(now, due)
            while let (request, arrival) = coming.first, arrival.at <= now {
                coming.removeFirst()
                let sequence = SteppingServer.Sequence(
                    request: request, promptTokens: arrival.promptTokens, answerTokens: arrival.answerTokens)
                server.add(sequence, now: now)
            }
            for event in server.advance(to: now) {
                if case .firstToken(let request) = event { firstTokens[request] = now }
                if case .ended(let request) = event { ends[request] = now }
            }
        }
        return (firstTokens, ends)
    }

    @Test func aLongPromptTakesSeveralSteps() {
        let times = run([Arrival(promptTokens: 160, answerTokens: 5)])
        #expect(times.firstTokens == [13])
        #expect(times.ends == [17])
    }

    @Test func aNewPromptWaitsForTheStepAndSlowsTheRunningAnswer() {
        let times = run([Arrival(promptTokens: 16, answerTokens: 10), Arrival(at: 4.5, promptTokens: 64, answerTokens: 1)])
        #expect(times.firstTokens == [2, 10])
        #expect(times.ends == [15, 10])
    }

    @Test func aRequestWaitsForMemory() {
        let times = run([Arrival](repeating: Arrival(promptTokens: 32, answerTokens: 4), count: 2), memoryTokens: 60)
        #expect(times.firstTokens == [3, 9])
    }

    /// After 16 tokens each, the memory is full. The second is read again once the first has ended.
    @Test func theYoungestRequestIsPreempted() {
        let times = run([Arrival](repeating: Arrival(promptTokens: 16, answerTokens: 20), count: 2), memoryTokens: 64)
        #expect(times.firstTokens == [3, 3])
        #expect(times.ends == [22, 28])
    }

    @Test func aRequestThatIsLargerThanTheMemoryRunsAlone() {
        #expect(run([Arrival(promptTokens: 32, answerTokens: 3)], memoryTokens: 8).ends == [5])
    }
}
