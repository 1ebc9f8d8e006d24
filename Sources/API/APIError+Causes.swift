import APITypes
import Base
import Dialects
import LocalModels
import Routing
import Storage
import Transport

extension APIError {
    package init(_ failure: RoutingFailure) {
        let type: String
        switch failure.status {
        case 400, 404, 422: type = "invalid_request_error"
        case 403: type = "permission_error"
        case 429: type = "rate_limit_error"
        default: type = "server_error"
        }
        let isAboutModel = failure.status < 500 && failure.kind != .crashedServers
        self.init(
            failure.status, type: type, code: failure.kind.rawValue, parameter: isAboutModel ? "model" : nil,
            failure.message,
            retryAfterSeconds: failure.retryAfterSeconds)
        self.etaSeconds = failure.etaSeconds
        self.includesETA = failure.kind == .noneRunning
        self.start = failure.start
        if failure.start != nil { self.members = #"{"starting":true}"# }
        if failure.kind.isQuota { markAsQuotaRejection(failure) }
    }

    package init(_ error: StorageError) {
        if error.code == .limit {
            self.init(400, code: "storage_limit_reached", error.message)
        } else {
            self.init(
                503, type: "server_error", code: "storage_unavailable", "this node temporarily cannot read or write files",
                retryAfterSeconds: 30)
        }
    }
}

/// The name most similar to an unknown one, if any is close enough to suggest.
package func nearest(_ name: String, among names: [String]) -> String? {
    let wanted = Array(name.lowercased().utf8.prefix(128))
    var best: (name: String, distance: Int)?
    for candidate in names.prefix(1000) {
        let distance = editDistance(wanted, Array(candidate.lowercased().utf8.prefix(128)))
        if distance < best?.distance ?? .max { best = (candidate, distance) }
    }
    guard let best, best.distance <= max(2, wanted.count / 3) else { return nil }
    return best.name
}

extension ClosedRange<UInt64> {
    /// Converts a number of seconds from a request's body.
    /// - Throws: if it is outside this range.
    package func seconds(_ value: Double?, of name: String) throws(APIError) -> UInt64? {
        guard let value else { return nil }
        guard value.isFinite, value >= Double(lowerBound), value <= Double(upperBound) else {
            throw .invalidParameter(name, "\(name) takes \(lowerBound) to \(upperBound)")
        }
        return UInt64(value)
    }
}

extension String {
    /// Whether the text fits `Schema.line`: not empty, at most this long, and without control characters.
    package func isLine(maximumBytes: Int) -> Bool {
        (1...maximumBytes).contains(utf8.count) && unicodeScalars.allSatisfy { $0.properties.generalCategory != .control }
    }
}
