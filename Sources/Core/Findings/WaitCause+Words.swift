import APITypes
import Configuration
import Gossip

extension WaitCause {
    /// Completes "5 requests wait …".
    package var phrase: String {
        switch self {
        case .slots: "for a slot"
        case .prompts: "behind unread prompts"
        case .memory: "for KV memory"
        case .batch: "as batch rows"
        case .heavy: "as a heavy user's"
        case .cache: "for their cache"
        case .server: "in the server's queue"
        }
    }

    /// What an operator can do about a long queue. Nil if it is no problem.
    var advice: String? {
        switch self {
        case .slots: "add servers or sites, unless its slots are too few"
        case .prompts: "add servers or sites; more slots would not help"
        case .memory: "add servers or sites, or give the servers more KV memory; more slots would not help"
        case .batch, .heavy, .cache: nil
        case .server: "add servers, or look for clients that bypass the node"
        }
    }
}

/// A number of waiting requests with their cause, such as "5 for a slot".
///
/// - Parameter cause: as the API has it.
package func waitingText(_ count: Int, cause: String?) -> String {
    guard count > 0, let known = cause.flatMap(WaitCause.init) else { return "\(count)" }
    return "\(count) \(known.phrase)"
}

extension [HeavyUser] {
    private static let maxShown = 3

    /// One line for each of the heaviest.
    package var lines: [String] {
        let shown = prefix(Self.maxShown).map {
            "heavy user: \(Quoting.cut($0.user)) has \($0.requests) requests open for \(Quoting.cut($0.model))"
        }
        return count > Self.maxShown ? shown + ["and \(count - Self.maxShown) more heavy users"] : shown
    }
}
