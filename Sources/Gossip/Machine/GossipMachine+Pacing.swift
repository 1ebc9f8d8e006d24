// How long this node waits, and how much it sends, when a peer, the network or the node itself is slow.

extension GossipMachine {
    // MARK: - This node's health

    mutating func raiseHealthPenalty() { healthPenalty = min(healthPenalty + 1, settings.maximumHealthPenalty) }

    /// Whether so many exchanges with live peers fail that the network is at fault. Longer timeouts do not help then.
    var isLossy: Bool { losses.mean > settings.lossyShare }

    /// Whether all replies are so slow that probes are about to time out. More messages would only make that worse.
    var isLagging: Bool { lag.seconds > shortTimeoutSeconds * GossipMachine.laggingShare }

    /// The share of the short timeout above which the lag counts as too high.
    private static let laggingShare = 2.0 / 3

    /// Records the round trip of a small exchange, and reports when this node begins to lag.
    mutating func recordLag(_ roundTripSeconds: Double, with peer: NodeID) {
        let wasLagging = isLagging
        lag.record(roundTripSeconds: roundTripSeconds, with: peer.digestHash)
        if isLagging, !wasLagging { directives.append(.log(.lagging(seconds: lag.seconds))) }
    }

    /// Whether this node lags, and must wait for replies before it sends more.
    var isAwaitingReplies: Bool { isLagging && pending.count >= GossipMachine.maximumPendingWhileLagging }

    static let maximumPendingWhileLagging = 4

    /// Whether an exchange must be left out because this node lags. A round's first probe is exempt, because it shows when the lag is over. So
    /// are transfers, which complete a conversation or carry our own identity.
    func isHeldBackByLag(_ purpose: PendingExchange.Purpose) -> Bool {
        let isFirstProbe = purpose == .probe && startedInRound == 0
        return isAwaitingReplies && !isFirstProbe && purpose != .transfer
    }

    /// Rounds are longer while our own health is poor: up to three times.
    var roundStretch: Double { isLossy ? 1 : 1 + Double(healthPenalty) / 4 }

    // MARK: - Timeouts

    /// The timeout of an exchange, which is longer with a peer that is known to be slow.
    func timeoutSeconds(of purpose: PendingExchange.Purpose, with peer: NodeID?) -> Double {
        let seconds = timeoutSeconds(of: purpose)
        guard let peer, let slot = nodes.slot(of: peer.digestHash) else { return seconds }
        let roundTripStretch = stretch(forRoundTrip: nodes.entries[slot].roundTripSeconds ?? 0)
        return max(seconds * patience(with: peer.digestHash), shortTimeoutSeconds * roundTripStretch)
    }

    /// How many times as long as usual we wait for a node, because it was recently suspected by mistake. It is 1 on a lossy network, where the
    /// nodes are not at fault.
    func patience(with hash: UInt64) -> Double {
        guard !isLossy, let slot = nodes.slot(of: hash) else { return 1 }
        return min(1 + nodes.entries[slot].recentFalseSuspicions(settings, now: now), settings.mostPatience)
    }

    /// Timeouts are longer while our own health is poor (Lifeguard) or all replies are slow: up to five times.
    var timeoutStretch: Double {
        let healthStretch = stretch(forPenalty: healthPenalty)
        return max(isLossy ? min(healthStretch, 1.5) : healthStretch, stretch(forRoundTrip: lag.seconds))
    }

    /// The timeout of a routine probe on a good day.
    var shortTimeoutSeconds: Double { settings.probeTimeoutSeconds * settings.hasteShare }

    private func timeoutSeconds(of purpose: PendingExchange.Purpose) -> Double {
        switch purpose {
        case .transfer: settings.transferTimeoutSeconds
        // Short, because a first failure only triggers indirect probes and a retry with a longer timeout.
        case .probe, .announce, .relay: shortTimeoutSeconds * timeoutStretch
        // The full timeout, because a failure here counts as evidence.
        case .probeAccused, .requestProbe, .report, .warn: settings.probeTimeoutSeconds * timeoutStretch
        // Give a slow node time to respond.
        case .probeSuspect: settings.probeTimeoutSeconds * (isLossy ? 1 : 2) * timeoutStretch
        }
    }

    private func stretch(forPenalty penalty: Int) -> Double { 1 + Double(penalty) / 2 }

    /// The factor by which the short timeout must grow to last several such round trips. It is at most that of the worst health.
    private func stretch(forRoundTrip seconds: Double) -> Double {
        let needed = seconds * GossipMachine.roundTripsPerTimeout / shortTimeoutSeconds
        return min(needed, stretch(forPenalty: settings.maximumHealthPenalty))
    }

    private static let roundTripsPerTimeout = 4.0
}
