import Base
import FoundationEssentials
import OperatingSystem
import Scaling
import Trust

/// Persists the state of model starts in `starts.json`. It is written before a start begins, so that a crash does not submit a job twice or spend
/// a day's node-hours twice.
final class ModelStartStore: Sendable {
    static let name = "starts.json"
    private static let maximumFileBytes = 1 << 20
    /// Tolerance for comparing timestamps, in seconds. They are derived from two clocks, so the same moment can vary.
    private static let toleranceSeconds: UInt64 = 2

    private let path: String
    private let log: Logger
    private let states: Locked<[String: StartRecord]>

    /// Loads the file. If it is unreadable, logs a warning and starts empty.
    init(directory: String, log: Logger) {
        path = "\(directory)/\(Self.name)"
        self.log = log
        var known: [String: StartRecord] = [:]
        if StateDirectory.isFile(path) {
            if let bytes = try? PublicFile.read(path, maximumBytes: Self.maximumFileBytes),
                let found = JSONCoding.decode([String: StartRecord].self, bytes)
            {
                known = found
            } else {
                log.warning("\(path) is damaged: the node-hours that model starts have spent today are no longer known")
            }
        }
        states = Locked(known)
    }

    func state(of model: String) -> StartRecord? { states.withLock { $0[model] } }

    func save(_ state: StartRecord, of model: String) {
        states.withLock { states in
            if let known = states[model], Self.isSame(known, state) { return }
            if states[model] == nil, state == StartRecord() { return }
            states[model] = state
            do {
                try SecretFile.write(path, Array(JSONEncoder().encode(states)))
            } catch {
                log.warnThrottled("starts", "cannot save model starts, a restart will lose them: \(error)")
            }
        }
    }

    private static func isSame(_ one: StartRecord, _ other: StartRecord) -> Bool {
        func near(_ one: UInt64?, _ other: UInt64?) -> Bool {
            guard let one, let other else { return one == other }
            return max(one, other) - min(one, other) <= toleranceSeconds
        }
        return near(one.startedAt, other.startedAt) && near(one.runsSince, other.runsSince)
            && near(one.abandonedAt, other.abandonedAt) && one.day == other.day
            && one.spent == other.spent && one.pinned == other.pinned
    }
}
