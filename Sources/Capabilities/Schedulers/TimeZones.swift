import Base
import LocalModels
import OperatingSystem

/// The offsets of time zones from UTC. They come from `date`, because the C library knows only one zone for a whole process.
struct TimeZones {
    private var known: [String: (quarterHour: Int, seconds: Double)] = [:]

    mutating func offsetSeconds(of zone: String, now: Double, log: Logger) -> Double {
        // Clocks change only at a full quarter of an hour.
        let quarterHour = Int(now / 900)
        if let entry = known[zone], entry.quarterHour == quarterHour { return entry.seconds }
        let output = try? ProgramRun.run(["env", "TZ=\(zone)", "date", "+%z"], limits: ProgramRun.Limits())
        let number = output.flatMap { Int(String(decoding: $0.text.prefix(5), as: UTF8.self)) }
        if number == nil { log.warning("the time in \(zone) is unknown, because date does not run") }
        let seconds = number.map { Double($0 / 100 * 3600 + $0 % 100 * 60) } ?? known[zone]?.seconds ?? 0
        known[zone] = (quarterHour, seconds)
        return seconds
    }
}
