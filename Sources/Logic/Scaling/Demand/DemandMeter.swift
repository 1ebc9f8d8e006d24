/// Finds out from a model's load how many servers it needs.
///
/// It asks for more once requests have queued most of the time, and for fewer once nine tenths of the time would have had no queue with
/// fewer. Nothing changes between the two, so the number does not flap.
struct DemandMeter: Sendable {
    /// Seconds with a queue, less those without one.
    private var queueSeconds = 0.0
    /// The integral of the number of requests since the queue began, and its duration.
    private var requestSeconds = 0.0
    private var measuredSeconds = 0.0
    /// The most requests that a server has run since the queue began, if its slots are not known.
    private var observedSlots = 0
    /// Seconds in which one server fewer would have been enough, less ten times those in which it would not.
    private var spareSeconds = 0.0
    /// The most requests during those seconds.
    private var sparePeak = 0
    /// Arrivals, of which older ones count less.
    private var recent = Arrivals()

    /// The age at which an arrival has lost most of its weight.
    private static let memorySeconds = 60.0

    /// The parts of recent requests that came from this site's users, and from guests. Without any, all count as the site's own.
    var shares: (own: Double, guests: Double) {
        recent.total > 0 ? (recent.own / recent.total, recent.guests / recent.total) : (1, 0)
    }

    /// Whether one server fewer has been enough for a minute.
    var hasSpareServer: Bool { spareSeconds >= Self.memorySeconds }

    /// - Parameters:
    ///   - servers: the number that is wanted now.
    ///   - seconds: the time since the last observation.
    mutating func observe(_ load: RequestLoad, servers: Int, seconds: Double) {
        if load.arrivals.total > 0 {
            let weight = max(1 - seconds / Self.memorySeconds, 0)
            recent.own = recent.own * weight + load.arrivals.own
            recent.guests = recent.guests * weight + load.arrivals.guests
            recent.bystanders = recent.bystanders * weight + load.arrivals.bystanders
        }
        let requests = load.running + load.waiting
        queueSeconds = max(queueSeconds + (load.waiting > 0 ? seconds : -seconds), 0)
        requestSeconds = queueSeconds > 0 ? requestSeconds + Double(requests) * seconds : 0
        measuredSeconds = queueSeconds > 0 ? measuredSeconds + seconds : 0
        let isMeasuring = queueSeconds > 0 && load.areSlotsEstimated
        if !isMeasuring { observedSlots = 0 }
        if isMeasuring, load.waiting > 0 { observedSlots = max(observedSlots, load.running / max(servers, 1)) }
        let fits = requests <= (servers - 1) * load.slotsPerServer
        spareSeconds = fits ? spareSeconds + seconds : max(spareSeconds - Thresholds.needWeight * seconds, 0)
        sparePeak = spareSeconds > 0 ? max(sparePeak, fits ? requests : 0) : 0
    }

    /// The servers that the requests need, once they have queued for `seconds`. The measurement then begins anew.
    ///
    /// - Parameter share: the part of the requests that may cause another server.
    mutating func takeShortage(after seconds: Double, share: Double, slots: Int) -> Int? {
        guard queueSeconds >= seconds, measuredSeconds > 0 else { return nil }
        let servers =
            requestSeconds / measuredSeconds * share / Double(observedSlots > 0 ? min(observedSlots, slots) : slots)
        queueSeconds = 0
        requestSeconds = 0
        measuredSeconds = 0
        return Int((servers - Thresholds.serverTolerance).rounded(.up))
    }

    /// The servers that are enough, once one has been spare for `seconds`. The measurement then begins anew.
    mutating func takeSurplus(after seconds: Double, slots: Int) -> Int? {
        guard spareSeconds >= seconds else { return nil }
        let servers = (sparePeak + slots - 1) / slots
        spareSeconds = 0
        sparePeak = 0
        return servers
    }
}
