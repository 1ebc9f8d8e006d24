import Selection

/// Names one of a model's servers.
package typealias ServerID = Int

/// What a request asks of its server.
package struct ServerNeeds: Sendable {
    /// The name of the LoRA adapter that it is for.
    package var adapter: String?
    /// What it needs that some servers may have failed the probe of.
    package var capabilities: Capabilities = []
    /// How long it may take.
    package var seconds = 0.0
    /// The servers that it has tried.
    package var excluded: [ServerID] = []

    package init() {}
}

/// Which requests a server may get, and how many at once. Times are in seconds, on the dispatcher's clock.
package struct ServerOffer: Sendable, Equatable {
    /// False while it is down, or its job is ending.
    package var isOpen: Bool
    package var slots = Int.max
    package var adapters: [String] = []
    /// What it has failed the probe of.
    package var withdrawn: Capabilities = []
    /// When its job ends, and how long that runs in all.
    package var endsAt = Double.infinity
    package var walltimeSeconds = Double.infinity
    /// Whether it hangs or keeps failing. It gets requests only if all servers do.
    package var isEjected = false
    /// It has just failed a request, so others are preferred until this time.
    package var avoidedUntil = 0.0

    package init(isOpen: Bool = true) { self.isOpen = isOpen }

    var isTrusted: Bool { isOpen && !isEjected }

    /// Whether it can run such a request at all.
    package func supports(_ needs: borrowing ServerNeeds) -> Bool {
        guard isOpen, withdrawn.isDisjoint(with: needs.capabilities) else { return false }
        guard let adapter = needs.adapter else { return true }
        return adapters.contains(adapter)
    }

    /// A request that no job of this length could finish is still taken by a young one.
    package func outlasts(_ needs: borrowing ServerNeeds, now: Double) -> Bool {
        max(endsAt - now, 0) >= min(needs.seconds, walltimeSeconds / 2)
    }
}

/// A server's own figures, which include the requests of other clients.
package struct ServerMetrics: Sendable {
    package var running: Int
    package var waiting: Int
    /// The share of its KV memory that running requests hold, and the size of that memory.
    package var memoryShare: Double?
    package var memoryTokens: Double?
    /// Grows with each token that it writes.
    package var tokenCount: Double?

    package init(running: Int, waiting: Int, memoryShare: Double? = nil) {
        self.running = running
        self.waiting = waiting
        self.memoryShare = memoryShare
    }
}
