/// Runs `work` apart from the caller's executor, and returns on it.
///
/// The modules of the request path call actors through this where the compiler would lose their hop back (CONTRIBUTING.md).
@inline(never)
package func concurrently<Value: Sendable, Failure: Error>(
    _ work: @Sendable @concurrent () async throws(Failure) -> Value
) async throws(Failure) -> Value {
    try await work()
}
