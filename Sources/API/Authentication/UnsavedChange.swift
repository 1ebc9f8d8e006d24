import APITypes
import Storage

extension APIError {
    /// A change to keys or users that did not reach the disk. The storage's own message has paths, and is only logged.
    ///
    /// - Parameter what: says what is not saved, and what holds meanwhile.
    package static func unsaved(_ what: String, _ error: StorageError) -> APIError {
        let advice =
            error.code == .file ? "the node's disk is full or cannot be written; try again once that is fixed" : "try again"
        return APIError(503, type: "server_error", code: "storage_unavailable", "\(what): \(advice)", retryAfterSeconds: 5)
    }
}
