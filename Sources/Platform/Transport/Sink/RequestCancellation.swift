/// Cancels the work done for one receiver: a client, another node or a batch line. Like a connection, it outlives individual requests. Confined
/// to its loop.
public final class RequestCancellation {
    public let loop: Loop
    /// Whether the receiver has disconnected.
    public private(set) var receiverIsGone = false
    /// Why the work was interrupted while the receiver can still be notified; nil if it was not.
    public private(set) var interruption: TransportError?
    /// The upstream connections used on the receiver's behalf, which are aborted when it disconnects. A hedged request has two.
    public var attempts: (Stream?, Stream?) = (nil, nil)
    /// Called once if the work is cancelled while waiting on something other than a connection.
    var action: (() -> Void)?

    public init(loop: Loop) { self.loop = loop }

    /// Records that the receiver disconnected, and ends every wait on its behalf.
    public func receiverLeft() {
        guard !receiverIsGone else { return }
        receiverIsGone = true
        abortAttempts(.cancelled)
    }

    /// Interrupts the current work. Every wait ends as if the receiver had disconnected, reporting `error` where possible.
    public func interrupt(_ error: TransportError) {
        guard interruption == nil else { return }
        interruption = error
        abortAttempts(error)
    }

    /// Clears the interruption so that later work can proceed.
    public func clearInterruption() { interruption = nil }

    /// Why the work must stop; nil if it may continue.
    public var reason: TransportError? { interruption ?? (receiverIsGone ? .cancelled : nil) }

    private func abortAttempts(_ error: TransportError) {
        attempts.0?.fail(error)
        attempts.1?.fail(error)
        if let action {
            self.action = nil
            action()
        }
    }
}
