import Selection

/// What follows from the way an attempt has ended: whether to try again, whom to blame, and what the client gets. First attempts, continuations,
/// hedges and direct submissions are all judged here.
struct Verdict: Equatable {
    enum Next {
        case end
        /// Try another candidate. The attempt cost nothing, so the retry budget is not charged.
        case tryAnother
        /// Try another candidate if the retry budget allows it.
        case retry
        /// Let another candidate continue the stream.
        case resume
    }

    enum Blame {
        case nobody
        /// The candidate is healthy, but may have reported room that it does not have.
        case loadReport
        /// The candidate has failed, and other requests avoid it for a while.
        case candidate
    }

    /// What the candidate is to the rest of this request.
    enum Exclusion {
        /// It had no free slot. The request may still queue there.
        case busy
        /// It is healthy, and would reject the request again.
        case rejected
        /// It has rejected the prompt, and so would any other without a longer context.
        case tooShort
        case failed
        /// It never saw the request.
        case unreached
    }

    /// What the client gets unless a later attempt changes it.
    enum Reply {
        case response
        /// Part of the response, then an error event.
        case interruption
        /// The client has disconnected.
        case nothing
        /// The attempt's failure.
        case failure
        /// An earlier attempt's failure if there is one, since this attempt's says less.
        case earlierFailure
        case atCapacity
        case deadline
    }

    /// What the verdict depends on besides the attempt's end.
    struct Circumstances {
        /// Whether no candidate was expected to have a free slot.
        var wasLastChoice = false
        /// Whether the attempt took so long that a rejection is the end of a wait. A request with a slot may wait for a server too.
        var hasWaited = false
        /// Whether the request may queue. Batch lines may not.
        var mayWait = true
        /// Whether any free slot would do. Batch requests leave some free, and suspects take turns.
        var takesAnySlot = true
        /// Whether a block by this node's own operator has ended the attempt.
        var isBlocked = false
        /// Whether this node has held the attempt up, by a stall or by a lack of connections.
        var isOwnDelay = false
        var isPastDeadline = false
        /// Past the deadline: whether the candidate was silent for longer than its own timeout.
        var wasSilent = false
        /// Whether a failure of this attempt uses up the request's budget.
        var isLastAttempt = false
    }

    var next: Next
    var blame = Blame.nobody
    var exclusion: Exclusion?
    var reply: Reply

    /// Whether the next attempt does again what this one has done.
    var repeatsWork: Bool { next == .retry || next == .resume }

    static func of(_ attempt: Attempt, _ circumstances: Circumstances) -> Verdict {
        var verdict =
            switch attempt {
            case .answered: Verdict(next: .end, reply: .response)
            case .clientGone: Verdict(next: .end, reply: .nothing)
            case .interrupted(let broken):
                Verdict(next: .end, blame: broken.isFaultOfSite ? .candidate : .nobody, reply: .interruption)
            case .broken(let broken) where broken.isCausedByRequest: Verdict(next: .end, reply: .interruption)
            case .broken(let broken):
                Verdict(next: .resume, blame: broken.isFaultOfSite ? .candidate : .nobody, reply: .interruption)
            case .refused: ofRefusal(circumstances)
            case .failed(let failure): of(failure: failure, circumstances)
            }
        if circumstances.isLastAttempt, verdict.repeatsWork { verdict.next = .end }
        if circumstances.isBlocked, verdict.blame == .candidate { verdict.blame = .nobody }
        if circumstances.isOwnDelay { verdict.blame = .nobody }
        return verdict
    }

    private static func ofRefusal(_ circumstances: Circumstances) -> Verdict {
        guard circumstances.wasLastChoice else {
            // Only the rejection of such a request contradicts the load report.
            let blame: Blame = circumstances.takesAnySlot ? .loadReport : .nobody
            return Verdict(next: .tryAnother, blame: blame, exclusion: .busy, reply: .earlierFailure)
        }
        // Its queue is full too, or the request may not queue.
        return Verdict(next: circumstances.mayWait ? .tryAnother : .end, exclusion: .rejected, reply: .atCapacity)
    }

    private static func of(failure: RoutingFailure, _ circumstances: Circumstances) -> Verdict {
        if failure.kind == .crashedServers { return Verdict(next: .end, reply: .failure) }
        // A short deadline says nothing about the candidate.
        if circumstances.isPastDeadline {
            return Verdict(next: .end, blame: circumstances.wasSilent ? .candidate : .nobody, reply: .deadline)
        }
        if failure.isStale {
            return Verdict(next: .tryAnother, blame: .loadReport, exclusion: .rejected, reply: .earlierFailure)
        }
        let isFromServer = failure.upstreamResponse != nil
        let wasQueued = circumstances.wasLastChoice || circumstances.hasWaited
        switch failure.kind {
        // It has waited out the queue timeout, and another queue would not be shorter.
        case .overloaded where !isFromServer && wasQueued && circumstances.mayWait:
            return Verdict(next: .end, reply: .failure)
        // It would fail in the same way everywhere.
        case .unsupported where isFromServer && !failure.isSpecificToSite:
            return Verdict(next: .end, reply: .failure)
        case .contextTooShort where isFromServer:
            return Verdict(next: .tryAnother, exclusion: .tooShort, reply: .failure)
        // A site that is full, lacks something or rejects one user still serves others.
        case .overloaded, .unsupported, .userBlocked, .overQuota, .quotaSpent,
            _ where failure.kind.isPolicy || circumstances.isBlocked:
            return Verdict(next: .tryAnother, exclusion: .rejected, reply: .failure)
        case _ where failure.isAccountRefused:
            return Verdict(next: .tryAnother, blame: .candidate, exclusion: .failed, reply: .failure)
        case _ where failure.isUnreached:
            return Verdict(next: .tryAnother, blame: .candidate, exclusion: .unreached, reply: .failure)
        default:
            return Verdict(next: .retry, blame: .candidate, exclusion: .failed, reply: .failure)
        }
    }
}
