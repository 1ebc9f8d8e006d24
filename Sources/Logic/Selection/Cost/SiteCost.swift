/// The parts of a site's cost beside its `Outlook`, in seconds.
extension LiveLoad.Sample {
    /// An old report of no free slot is not believed, since only a request would correct it.
    func hasRoom(now: UInt64) -> Bool {
        guard free <= 0, let age = ageSeconds(now: now) else { return true }
        return age > max(Rules.Sites.fullSeconds, slotSeconds)
    }

    /// Without a prompt to compare, the site counts as one server that has nothing cached.
    func outlook(for needs: borrowing RequestNeeds) -> Outlook {
        if let outlook { return outlook }
        var outlook = Outlook(newTokens: Double(needs.promptTokens))
        outlook.crowd = Double(taken)
        return outlook
    }

    /// The wait for a slot if none is free.
    var slotSeconds: Double {
        let rounds = Double(max(1 - free, 1)) / Double(max(slots, 1))
        return rounds * Rules.Sites.slotTokens / writingSpeed
    }

    /// Tokens a second of one answer.
    var writingSpeed: Double { tokensPerSecond > 0 ? max(tokensPerSecond, 1) : Rules.Sites.tokensPerSecond }

    var roundTrip: Double { roundTripSeconds > 0 ? roundTripSeconds : Rules.Sites.unknownRoundTripSeconds }

    /// By how much recent first tokens were late. This exposes a site that reports no load and lets requests wait. It fades, so that the site
    /// is tried again.
    func lateness(now: UInt64) -> Double {
        guard lateSeconds > Rules.Sites.usualLateSeconds else { return 0 }
        let age = (now - min(lateAt, now)).dispatchSeconds
        return (lateSeconds - Rules.Sites.usualLateSeconds) / (1 + age / Rules.Sites.lateHalfLifeSeconds)
    }
}
