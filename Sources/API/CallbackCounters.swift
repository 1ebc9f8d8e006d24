import Synchronization
import Transport

/// Counts of rejected callbacks.
package final class CallbackCounters: Sendable {
    /// Callbacks for tasks that have ended or were never created here.
    package let unknown = Atomic<Int>(0)
    /// Callbacks with a missing or wrong secret.
    package let refused = Atomic<Int>(0)
}

extension HTTPExchange {
    /// Answers a callback with an error, and closes its connection.
    package func refuse(_ status: Int, _ code: String, _ message: String) async {
        closesAfter = true
        let error = APIError(status, code: code, message)
        await respond(status: status, contentType: "application/json", body: error.body)
    }
}
