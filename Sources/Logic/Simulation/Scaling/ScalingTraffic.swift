import Glibc
import Gossip

/// A request of a recorded trace.
package struct TracedRequest: Sendable, Equatable {
    package let at: Double
    let inputTokens: Double
    let outputTokens: Double

    package init(at: Double, inputTokens: Double, outputTokens: Double) {
        (self.at, self.inputTokens, self.outputTokens) = (at, inputTokens, outputTokens)
    }
}

/// Makes the requests of a scaling study. They are the same for every policy.
enum ScalingTraffic {
    struct Request {
        /// Seconds from the beginning of the measurement.
        var at: Double
        var site: Int
        /// How long it holds a slot.
        var seconds: Double
    }

    private static func seconds(input: Double, output: Double) -> Double { input / 8000 + output / 25 }

    /// The share of the peak at a local hour: `night` from 20:00 to 06:00, and between them one arch of sin² that peaks at 13:00.
    static func dailyShare(atHour hour: Double, night: Double) -> Double {
        let hour = hour - 24 * (hour / 24).rounded(.down)
        return hour > 6 && hour < 20 ? night + (1 - night) * pow(sin(.pi * (hour - 6) / 14), 2) : night
    }

    static func requests(of study: ScalingStudy, model: Int, seed: UInt64) -> [Request] {
        let popularity = 1 / Double(model + 1) / (1...study.models).reduce(0) { $0 + 1 / Double($1) }
        var requests: [Request] = []
        for (index, site) in study.sites.enumerated() {
            var source = Source(study.trace, seed: mix64(seed) &+ UInt64(index))
            // The source has one request in a unit of its time, which passes as fast as the site's demand says.
            var next = source.next()
            for minute in stride(from: -ScalingStudy.warmUpSeconds, to: study.hours * 3600, by: 60) {
                var inFlight = site.peak * dailyShare(atHour: minute / 3600 + site.utcOffsetHours, night: study.night)
                if let rush = study.rush, rush.site == index, rush.contains(minute) { inFlight += rush.requests }
                let units = inFlight * popularity / source.meanSeconds * 60
                while next.gap < units {
                    requests.append(Request(at: minute + next.gap / units * 60, site: index, seconds: next.seconds))
                    let following = source.next()
                    next = (next.gap + following.gap, following.seconds)
                }
                next.gap -= units
            }
        }
        return requests.filter { $0.at < study.hours * 3600 }.sorted { $0.at < $1.at }
    }

    /// Gaps with a mean of one, and durations: drawn, or read round and round from a random place in a trace.
    private struct Source {
        private let trace: [TracedRequest]
        private let shape = Workload(.azureConversation)
        private var random: SeededGenerator
        private var position = 0
        private(set) var meanSeconds = 0.0

        init(_ trace: [TracedRequest], seed: UInt64) {
            (self.trace, random) = (trace, SeededGenerator(seed: seed))
            position = Int(random.unit() * Double(trace.count))
            let count = trace.isEmpty ? 10_000 : trace.count - 1
            meanSeconds = (0..<count).reduce(0) { sum, _ in sum + next().seconds } / Double(count)
        }

        mutating func next() -> (gap: Double, seconds: Double) {
            guard let first = trace.first, let last = trace.last else {
                return (random.exponential(), seconds(input: shape.input.draw(&random), output: shape.output.draw(&random)))
            }
            position = position % (trace.count - 1) + 1
            let request = trace[position]
            let gap = (request.at - trace[position - 1].at) / (last.at - first.at) * Double(trace.count - 1)
            return (gap, seconds(input: request.inputTokens, output: request.outputTokens))
        }
    }
}
