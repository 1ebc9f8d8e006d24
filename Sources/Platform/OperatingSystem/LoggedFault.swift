import Base
import CLinux

/// A kind of warning that `meshnode status` repeats as a finding, because nothing else there would show its cause.
package enum LoggedFault: CaseIterable, Sendable {
    case storage, disabledStore, descriptors, overload, apiCertificate, issuer, logins, peer

    /// The name of its finding.
    package var name: String {
        switch self {
        case .storage, .disabledStore: "disk"
        case .descriptors, .overload: "connections"
        case .apiCertificate, .issuer: "certificate"
        case .logins: "globus"
        case .peer: "node"
        }
    }

    package var advice: String {
        switch self {
        case .storage: "check the free space and the permissions of the state directory"
        case .disabledStore: "correct that, and restart the node"
        case .descriptors: "raise the limit, and restart the node"
        case .overload: "give the node more cores, or add a replica (see \(ManualPage.replicas))"
        case .apiCertificate: "check the files that tls names; the node keeps trying"
        case .issuer: "put a matching certificate and key where trust.issuer names them"
        case .logins: "in an outage of Globus, API keys keep working, and logins return by themselves"
        case .peer: "ask that site's operator; if its key may be stolen, see \(ManualPage.compromise)"
        }
    }

    /// How long the finding stays after the last warning; nil for as long as the node runs.
    fileprivate var lifetimeSeconds: UInt64? {
        switch self {
        case .disabledStore: nil
        case .storage, .peer: 900
        case .descriptors, .overload, .apiCertificate, .issuer, .logins: 120
        }
    }
}

/// The last warning of each kind.
package final class LoggedFaults: Sendable {
    private static let maxMessageScalars = 400

    private let last = Locked<[LoggedFault: (message: String, until: UInt64)]>([:])

    func note(_ fault: LoggedFault, _ message: String, now: UInt64 = mesh_monotonic_ns()) {
        let until = fault.lifetimeSeconds.map { now + $0 * 1_000_000_000 } ?? .max
        last.withLock { $0[fault] = (String(message.unicodeScalars.prefix(Self.maxMessageScalars)), until) }
    }

    package func recent(now: UInt64 = mesh_monotonic_ns()) -> [(fault: LoggedFault, message: String)] {
        let last = last.withLock { $0 }
        return LoggedFault.allCases.compactMap { fault in
            last[fault].flatMap { now < $0.until ? (fault, $0.message) : nil }
        }
    }
}

extension Logger {
    /// Logs messages that are findings too.
    package struct FaultReporter {
        fileprivate let log: Logger
        fileprivate let fault: LoggedFault

        package func warning(_ message: String) {
            log.faults.note(fault, message)
            log.warning(message)
        }

        package func error(_ message: String) {
            log.faults.note(fault, message)
            log.error(message)
        }

        package func warnThrottled(_ topic: String, _ message: String) {
            log.faults.note(fault, message)
            log.warnThrottled(topic, message)
        }
    }

    package func finding(_ fault: LoggedFault) -> FaultReporter { FaultReporter(log: self, fault: fault) }
}
