/// What `meshnode batch export` or `import` has moved.
package struct BatchTransferOutcome: Sendable, Equatable {
    package var files = 0
    package var batches = 0
    /// One message for each item that was not moved, with the reason.
    package var left: [String] = []

    package init() {}
}
