import Gossip
import Testing

@testable import ServerProfiles

@Suite struct ProbeScheduleTests {
    /// The seconds of a day at which probes begin. The last outcome repeats.
    private func starts(mayRepeat: Bool = true, _ outcomes: Result<ProbeResults, ModelProbe.Failure>...) -> [Int] {
        var schedule = ProbeSchedule()
        var starts: [Int] = []
        for second in 0..<86_400 where schedule.begin(isAutomatic: true, mayRepeat: mayRepeat, now: Double(second)) {
            schedule.end(outcomes[min(starts.count, outcomes.count - 1)], now: Double(second))
            starts.append(second)
        }
        return starts
    }

    private func found(passed: [ProbeCheck] = [], faults: [ProbeFault] = []) -> Result<ProbeResults, ModelProbe.Failure> {
        var results = ProbeResults()
        results.passed = passed
        results.faults = faults
        return .success(results)
    }

    @Test func aServerIsAskedOnceUnlessItWasBusy() {
        #expect(starts(found()) == [1])
        #expect(starts(.failure(.unreadable)) == [1])
        #expect(starts(.failure(.unanswered)) == [1, 31, 91, 211])
        #expect(starts(.failure(.interrupted), found()) == [1, 3])
    }

    @Test func aWithdrawnAbilityIsTriedUntilItPasses() {
        let failing = found(faults: [.callAsText])
        #expect(starts(failing, found(), found(passed: [.toolCall])) == [1, 31, 91])
        #expect(starts(failing).count == 30)
        #expect(starts(mayRepeat: false, failing) == [1])
    }
}
