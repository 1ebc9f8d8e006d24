import Base
import Gossip

/// The state of each model according to a FIRST gateway's `/{cluster}/jobs`: `{running:[…],queued:[…],stopped:[…],others:[…],…}`, where each job
/// lists its models in `Models`.
struct FirstJobs: Equatable {
    private(set) var models: [String: Observation] = [:]

    /// Parses the response; nil if it is invalid.
    ///
    /// - Parameters:
    ///   - framework: Jobs of other frameworks are skipped; a job that names none is included.
    ///   - walltimeSeconds: The walltime limit of a job.
    ///   - nowSeconds: Seconds since 1970.
    init?(_ body: [UInt8], framework: String, walltimeSeconds: Double?, nowSeconds: Double) {
        guard let root = try? WireJSON.parse(body), root.pairs != nil else { return nil }
        for (group, state) in [
            ("stopped", ModelState.stopped), ("others", .stopped), ("queued", .queued), ("running", .running),
        ] {
            for job in root[group]?.items ?? [] {
                let reported = job["Framework"]?.text ?? framework
                guard reported == "N/A" || reported.lowercased() == framework.lowercased() else { continue }
                var observation = Observation(state: Self.state(of: job, in: state))
                // The scheduler's comment, if any.
                observation.reason = job["Job Comments"]?.text.flatMap { $0 == "N/A" ? nil : String($0.prefix(200)) }
                if observation.state == .queued {
                    let start = job["Estimated Start Time"]?.text.flatMap(EstimatedStart.init)
                    observation.etaSeconds = start?.secondsFrom(nowSeconds)
                }
                if observation.state == .running || observation.state == .starting, let walltimeSeconds,
                    let used = job["Walltime"]?.text.flatMap(Self.seconds)
                {
                    observation.walltimeRemainingSeconds = max(0, walltimeSeconds - used)
                }
                for name in (job["Models"]?.text ?? "").split(separator: ",") { record(Self.trimmed(name), observation) }
            }
        }
    }

    /// Records a job's model. A model in several jobs takes the state of the best one.
    private mutating func record(_ model: String, _ observation: Observation) {
        if let known = models[model] {
            let (old, new) = (Self.rank(known.state), Self.rank(observation.state))
            if old > new { return }
            // Prefer the running job with more time left, or the queued job that starts first.
            if old == new {
                if known.walltimeRemainingSeconds ?? 0 > observation.walltimeRemainingSeconds ?? 0 { return }
                if known.etaSeconds ?? .infinity < observation.etaSeconds ?? .infinity { return }
            }
        }
        models[model] = observation
    }

    private static func rank(_ state: ModelState) -> Int {
        switch state {
        case .running: 4
        case .starting: 3
        case .queued: 2
        case .disconnected: 1
        default: 0
        }
    }

    /// The model's state. In a running job, the model may still be starting or may have lost its workers.
    private static func state(of job: WireValue, in group: ModelState) -> ModelState {
        guard group == .running, let reported = job["Model Status"]?.text?.lowercased() else { return group }
        return switch reported {
        case "starting": .starting
        case "disconnected": .disconnected
        case "queued": .queued
        case "stopped": .stopped
        case "offline": .offline
        case "failed": .failed
        default: .running
        }
    }

    /// Parses a PBS duration, `HH:MM:SS`; hours may exceed 24.
    static func seconds(_ walltime: String) -> Double? {
        let parts = walltime.split(separator: ":", omittingEmptySubsequences: false)
        guard parts.count == 3, parts.allSatisfy({ (1...6).contains($0.utf8.count) }),
            let hours = UInt32(parts[0]), let minutes = UInt32(parts[1]), let seconds = UInt32(parts[2]), minutes < 60,
            seconds < 60
        else { return nil }
        return Double(hours) * 3600 + Double(minutes * 60 + seconds)
    }

    private static func trimmed(_ text: Substring) -> String {
        var rest = text
        while rest.first == " " { rest.removeFirst() }
        while rest.last == " " { rest.removeLast() }
        return String(rest)
    }
}

/// What a gateway lists of one cluster and framework in `/list-endpoints`.
struct FirstListing: Equatable {
    /// nil if the cluster or framework is not listed, or not visible to this account.
    let models: Set<String>?

    /// Parses the response; nil if it is invalid.
    init?(_ body: [UInt8], cluster: String, framework: String) {
        guard let clusters = (try? WireJSON.parse(body))?["clusters"], clusters.pairs != nil else { return nil }
        let found = clusters[cluster]?["frameworks"]?[framework]?["models"]
        models = found.map { Set(($0.items ?? []).compactMap(\.text)) }
    }
}

/// When a queued job is expected to start, as FIRST relays it from PBS: `Sun Jun  1 12:00:00 2025 (Chicago time)`.
///
/// The zone is named in the text and hard-coded in FIRST's function, wherever the cluster is. Its rules are simple (Energy Policy Act of 2005),
/// so no time zone database is needed.
struct EstimatedStart: Equatable {
    /// Seconds since 1970, UTC.
    let seconds: Double

    /// Parses the text; nil if it has another format.
    init?(_ text: String) {
        guard let mark = text.firstRange(of: " (Chicago time)"), case let time = text[..<mark.lowerBound],
            let local = Timestamp.seconds(ctime: String(time)),
            // Daylight saving time runs from the second Sunday of March to the first Sunday of November, at 02:00 each.
            let begins = Self.firstSunday(from: "\(time.suffix(4))-03-08T02:00:00Z"),
            let ends = Self.firstSunday(from: "\(time.suffix(4))-11-01T02:00:00Z")
        else { return nil }
        let hoursBehind = local >= begins && local < ends ? 5 : 6
        seconds = Double(local + hoursBehind * 3600)
    }

    /// Seconds from `nowSeconds` until the start; at least 0.
    func secondsFrom(_ nowSeconds: Double) -> Double { max(0, seconds - nowSeconds) }

    /// The same time of day on the first Sunday from a timestamp on, in seconds since 1970.
    private static func firstSunday(from timestamp: String) -> Int? {
        guard let moment = Timestamp.seconds(timestamp).map({ Int($0) }) else { return nil }
        // 1970-01-01 was a Thursday.
        let weekday = (moment / 86_400 + 4) % 7
        return moment + (7 - weekday) % 7 * 86_400
    }
}
