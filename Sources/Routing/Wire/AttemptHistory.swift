import LocalModels
import Transport

/// What a request has cost so far. It travels with the request between nodes, so that servers, sites, successor jobs and continuations all draw on
/// one budget.
package struct AttemptHistory: Sendable, Equatable {
    /// How often a request may fail after a server has received it. Rejections and servers that could not be reached cost nothing.
    package static let maxAttempts = 4

    package var attemptsLeft = maxAttempts
    var crashes = CrashRecord()
    /// Whether a server's death uses up all attempts. A batch retries its lines itself, and must know of a death before it sends a line twice.
    package var stopsAtCrash = false

    /// The history of a request without any attempt.
    package static let initial = AttemptHistory()

    /// Whether a server has died under the request.
    package var hasCrashes: Bool { crashes.isSuspect }

    /// Records that two copies of the request have each seen a server die, which neither could know of the other.
    package mutating func recordCrashesOfBothCopies() { crashes.merge(CrashRecord(count: 2, isProven: true)) }

    /// Adds what another node knows.
    mutating func merge(_ other: AttemptHistory) {
        attemptsLeft = min(attemptsLeft, other.attemptsLeft)
        crashes.merge(other.crashes)
    }
}

extension AttemptHistory {
    private static let maxMilliseconds = PeerFields.maxSeconds * 1000

    /// The value of `Meshnode-History`.
    var text: String {
        let milliseconds = min(Int(crashes.runNanoseconds / 1_000_000), Self.maxMilliseconds)
        let flags = "proven=\(crashes.isProven ? 1 : 0); stop=\(stopsAtCrash ? 1 : 0)"
        return "left=\(attemptsLeft); crashes=\(crashes.count); ran=\(milliseconds); \(flags)"
    }

    /// Returns nil unless the text has exactly that format.
    init?(_ text: UnsafeRawBufferPointer) {
        var reader = Digits(text)
        guard reader.skip("left="), let left = reader.number(upTo: 999),
            reader.skip("; crashes="), let count = reader.number(upTo: 999),
            reader.skip("; ran="), let milliseconds = reader.number(upTo: Self.maxMilliseconds),
            reader.skip("; proven="), let proven = reader.number(upTo: 1),
            reader.skip("; stop="), let stop = reader.number(upTo: 1), reader.isAtEnd
        else { return nil }
        stopsAtCrash = stop == 1
        attemptsLeft = min(left, Self.maxAttempts)
        crashes = CrashRecord(count: count, runNanoseconds: UInt64(milliseconds) * 1_000_000, isProven: proven == 1)
    }

    init?(_ text: String) {
        guard let parsed = Array(text.utf8).withUnsafeBytes({ AttemptHistory($0) }) else { return nil }
        self = parsed
    }
}
