import API

/// Why a batch makes no progress.
struct BatchWait: Sendable, Equatable {
    enum Cause: String, Sendable {
        case noFreeSlot = "no_free_slot"
        case outage
        case quota
        case creator = "login"
        case serverErrors = "server_errors"
        case disk
    }

    let cause: Cause
    let message: String

    static let maxMessageCharacters = 300

    init(_ cause: Cause, _ message: String) {
        self.cause = cause
        self.message = String(message.prefix(Self.maxMessageCharacters))
    }

    /// Returns nil for an outcome that ends the line.
    ///
    /// - Parameter code: the code of the line's error.
    init?(after outcome: BatchLineOutcome, code: String?, message: String) {
        switch outcome {
        case .answered, .failed: return nil
        case .broken: self.init(.serverErrors, message)
        case .noCapacity: self.init(.noFreeSlot, message)
        case .outage: self.init(.outage, message)
        case .rateLimited: self.init(.quota, message)
        case .pause: self.init(code == BatchLineOutcome.waitingForCreatorCode ? .creator : .quota, message)
        }
    }
}
