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
        guard let mark = text.firstRange(of: " (Chicago time)") else { return nil }
        let words = text[..<mark.lowerBound].split(separator: " ")
        let months = ["Jan", "Feb", "Mar", "Apr", "May", "Jun", "Jul", "Aug", "Sep", "Oct", "Nov", "Dec"]
        guard words.count == 5, let month = months.firstIndex(of: String(words[1])).map({ $0 + 1 }),
            let day = Int(words[2]), (1...31).contains(day), let year = Int(words[4]), (2000...2100).contains(year)
        else { return nil }
        let clock = words[3].split(separator: ":").compactMap { Int($0) }
        guard clock.count == 3, (0..<24).contains(clock[0]), (0..<60).contains(clock[1]), (0...60).contains(clock[2]) else {
            return nil
        }
        let secondsOfDay: Int = clock[0] * 3600 + clock[1] * 60 + clock[2]
        let local: Int = Self.days(year, month, day) * 86400 + secondsOfDay
        // Daylight saving time runs from the second Sunday of March to the first Sunday of November, at 02:00 each.
        let begins: Int = Self.sunday(2, year, 3) * 86400 + 7200
        let ends: Int = Self.sunday(1, year, 11) * 86400 + 7200
        let hoursBehind = local >= begins && local < ends ? 5 : 6
        seconds = Double(local + hoursBehind * 3600)
    }

    /// Seconds from `nowSeconds` until the start; at least 0.
    func secondsFrom(_ nowSeconds: Double) -> Double { max(0, seconds - nowSeconds) }

    /// Days from 1970-01-01 in the Gregorian calendar.
    private static func days(_ year: Int, _ month: Int, _ day: Int) -> Int {
        // Years that begin in March have their leap day last.
        let shifted = month <= 2 ? year - 1 : year
        let dayOfYear = (153 * (month + (month > 2 ? -3 : 9)) + 2) / 5 + day - 1
        let leapDays = shifted / 4 - shifted / 100 + shifted / 400
        return shifted * 365 + leapDays + dayOfYear - 719_468
    }

    /// The nth Sunday of a month, in days since 1970.
    private static func sunday(_ number: Int, _ year: Int, _ month: Int) -> Int {
        let first = days(year, month, 1)
        // 1970-01-01 was a Thursday.
        let weekday = (first + 4) % 7
        return first + (7 - weekday) % 7 + 7 * (number - 1)
    }
}
