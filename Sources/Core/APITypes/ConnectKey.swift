/// The `Idempotency-Key` that `meshnode connect` gives a request.
package enum ConnectKey {
    package static let prefix = "meshnode-connect-"
    /// `connect` retries at once if its connection breaks. If it does not, its client has left.
    package static let patienceSeconds = 2
}
