import Testing

@testable import Globus

/// Waits for submission with polls inside the same budget of 20 requests in 10 s. FIRST's Executor has medians of 4.44 s at one
/// request a second on one endpoint, 4.43 s at five, and 16.5 s and 6.7 s over five endpoints.
struct PaceTests {
    struct Load: Sendable, CustomStringConvertible {
        var perSecond: Double
        var endpoints: Int
        var medianSeconds: Double
        var longestSeconds: Double
        var runSeconds = 8.0
        var description: String { "\(perSecond)/s over \(endpoints)" }
    }

    @Test(arguments: [
        Load(perSecond: 0.2, endpoints: 1, medianSeconds: 0.031, longestSeconds: 0.5),
        Load(perSecond: 1, endpoints: 1, medianSeconds: 0.031, longestSeconds: 2),
        Load(perSecond: 5, endpoints: 1, medianSeconds: 0.6, longestSeconds: 2.5),
        Load(perSecond: 20, endpoints: 1, medianSeconds: 0.6, longestSeconds: 2.5),
        Load(perSecond: 1, endpoints: 5, medianSeconds: 0.2, longestSeconds: 4),
        Load(perSecond: 5, endpoints: 5, medianSeconds: 2, longestSeconds: 6),
    ])
    func waitsForSubmission(_ load: Load) {
        var waits: [Double] = []
        var peak = 0
        var submits = 0
        var polls = 0
        var latest = 0.0
        let seconds = 200.0
        for seed in 1...3 as ClosedRange<UInt64> {
            var service = VirtualService(seed: seed)
            service.report = { _, age in age >= load.runSeconds ? .succeeded("11\n1") : .pending }
            var arrivals = PoissonArrivals(perSecond: load.perSecond, seed: seed &* 7919)
            let times = arrivals.times(until: seconds)
            for time in times { service.at(time, .task(.test(endpoint: "e\(arrivals.pick(load.endpoints))"))) }
            service.run(seconds: seconds + 100)
            #expect(service.outcomes.count == times.count)
            #expect(service.isEmpty)
            waits += service.accepted.values.flatMap { $0.map(\.waited) }
            peak = max(peak, service.peakRequests())
            submits += service.submits.count
            polls += service.polls.count
            for (number, at) in service.outcomeAt {
                if let id = service.accepted[number]?.first?.id, let acceptedAt = service.acceptedAt[id] {
                    latest = max(latest, at.seconds(since: acceptedAt) - load.runSeconds)
                }
            }
        }
        waits.sort()
        let median = waits[waits.count / 2]
        let line =
            "\(load): median \(formatted(median)) p95 \(formatted(waits[waits.count * 95 / 100])) max \(formatted(waits.last ?? 0)) s,"
            + " submits/10 s \(formatted(Double(submits) / seconds / 3 * 10)), polls/10 s \(formatted(Double(polls) / seconds / 3 * 10)),"
            + " most in 10 s \(peak), result seen after \(formatted(latest)) s at most"
        print("wait for submission,", line)
        #expect(peak <= 20)
        #expect(median <= load.medianSeconds)
        #expect(waits.last ?? 0 <= load.longestSeconds)
    }

    @Test func fiftyAtOnceAreOneSubmit() {
        var service = VirtualService()
        for _ in 0..<50 { service.at(0, .task(.test())) }
        service.run(seconds: 60)
        let waits = service.accepted.values.flatMap { $0.map(\.waited) }.sorted()
        print(
            "wait for submission, 50 at once: submits \(service.submits.count), median \(formatted(waits[25])), max \(formatted(waits[49])) s,"
                + " most in 10 s \(service.peakRequests())")
        #expect(service.submits.count == 1)
        #expect(waits[49] <= 0.031)
        #expect(service.outcomes.count == 50)
    }

    /// As clients really do: fifty within a second.
    @Test func fiftyWithinASecond() {
        var service = VirtualService()
        for index in 0..<50 { service.at(Double(index) / 50, .task(.test())) }
        service.run(seconds: 60)
        let waits = service.accepted.values.flatMap { $0.map(\.waited) }.sorted()
        print(
            "wait for submission, 50 within 1 s: submits \(service.submits.count), median \(formatted(waits[25])), max \(formatted(waits[49])) s"
        )
        #expect(waits[25] <= 0.3)
        #expect(waits[49] <= 1)
    }

    @Test func sparseRequestsAreSubmittedAtOnce() {
        var service = VirtualService()
        for index in 0..<4 { service.at(Double(index) * 0.4, .task(.test())) }
        service.run(seconds: 30)
        for waits in service.accepted.values { #expect(waits[0].waited <= 0.0301) }
    }

    /// A sudden rise from nothing to five a second, with the window full of polls.
    @Test func suddenLoadDoesNotStall() {
        var service = VirtualService()
        service.report = { _, age in age >= 20 ? .succeeded("11\n1") : .pending }
        service.at(0, .task(.test()))
        for index in 0..<100 { service.at(15 + Double(index) * 0.2, .task(.test())) }
        service.run(seconds: 120)
        let longest = service.accepted.values.flatMap { $0.map(\.waited) }.max() ?? 0
        print("wait for submission, rise from 0 to 5/s: max \(formatted(longest)) s, most in 10 s \(service.peakRequests())")
        #expect(longest <= 2.5)
        #expect(service.peakRequests() <= 20)
    }

    /// Submits as fast as they can: polls still have their share, and so do queries.
    @Test func nothingStarves() {
        var service = VirtualService()
        service.report = { _, _ in .pending }
        for index in 0..<6000 {
            service.at(Double(index) / 50, .task(.test(endpoint: "e\(index % 40)", deadlineSeconds: 500)))
        }
        for index in 0..<6 { service.at(10 + Double(index) * 10, .query) }
        service.run(seconds: 120)
        for window in 1..<12 {
            let from = service.now - UInt64(window) * 10_000_000_000
            let polls = service.polls.count { $0.at >= from && $0.at < from + 10_000_000_000 }
            #expect(polls >= 4)
        }
        #expect(service.grants.count == 6)
        #expect(service.peakRequests() <= 20)
    }
}

func formatted(_ value: Double) -> String { "\((value * 1000).rounded() / 1000)" }
