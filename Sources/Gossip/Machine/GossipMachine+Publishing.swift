// Publishing this node's own records, which no other node can sign.

/// The latest content of our own records, and when they were published.
struct OwnRecords: Sendable {
    var identity: Identity?
    var catalog: Catalog?
    /// The newest load, published or not.
    var load: Load?
    var publishedLoad: Load?
    var loadPublishedAt: Instant?
    var refutedAt: Instant?
    /// When a claim that we are dead or have left last forced a new generation.
    var raisedAt: Instant?
    var sequences: [RecordKind: UInt64] = [:]
}

extension GossipMachine {
    /// Publishes a record about this node. A changed identity or catalog is announced immediately. A load is held until it is due (after
    /// `loadIntervalSeconds`, or sooner after a change by `loadChange`). Unchanged records are not published again, and nothing is published
    /// before the first identity.
    public mutating func publish(
        _ body: RecordBody, now: Instant, wallSeconds: UInt64, authority: some RecordAuthority
    ) -> [Directive] {
        begin(now, wallSeconds)
        guard !hasLeft else { return finish() }
        switch body {
        case .identity(var identity):
            identity.left = false
            guard identity != own.identity else { break }
            // The key changed, so records signed with the old one can no longer be verified: sign them all again.
            let isNewKey = own.identity.map { $0.certificate != identity.certificate } ?? true
            own.identity = identity
            if isNewKey { publishAll(authority) } else { sign(.identity(identity), authority) }
        case .catalog(let catalog):
            guard catalog != own.catalog else { break }
            own.catalog = catalog
            if own.identity != nil { sign(.catalog(catalog), authority) }
        case .load(let load):
            own.load = load
            publishDueLoad(authority)
        }
        return finish()
    }

    /// Leaves the mesh gracefully: signs a final identity marked as left and sends it to several peers at once.
    public mutating func leave(now: Instant, wallSeconds: UInt64, authority: some RecordAuthority) -> [Directive] {
        begin(now, wallSeconds)
        guard !hasLeft, var identity = own.identity else {
            hasLeft = true
            return finish()
        }
        identity.left = true
        own.identity = identity
        sign(.identity(identity), authority)
        setState(myHash, .left)
        pendingUpdates = []
        pendingClaims = []
        // Leaving has top priority, so reset the per-tick peer limit.
        startedInRound = 0
        sendOwnIdentity(to: random.pick(settings.leaveFanout, of: partners()))
        hasLeft = true
        return finish()
    }

    // MARK: - Load

    /// When the pending load is due to be published; nil if there is none.
    var loadDueAt: Instant? {
        guard !hasLeft, own.identity != nil, let load = own.load, load != own.publishedLoad else { return nil }
        guard let last = own.loadPublishedAt, let published = own.publishedLoad else { return now }
        let isLarge = load.differs(from: published, by: settings.loadChange)
        return last.adding(seconds: isLarge ? settings.loadMinimumSeconds : settings.loadIntervalSeconds)
    }

    mutating func publishDueLoad(_ authority: some RecordAuthority) {
        guard let due = loadDueAt, due <= now, let load = own.load else { return }
        publishLoad(load, authority)
    }

    private mutating func publishLoad(_ load: Load, _ authority: some RecordAuthority) {
        own.publishedLoad = load
        own.loadPublishedAt = now
        sign(.load(load), authority)
    }

    // MARK: - Generations

    /// Publishes everything again in the present generation.
    mutating func publishAll(_ authority: some RecordAuthority) {
        guard let identity = own.identity else { return }
        sign(.identity(identity), authority)
        if let catalog = own.catalog { sign(.catalog(catalog), authority) }
        if let load = own.load { publishLoad(load, authority) }
    }

    /// Moves to a higher generation, because a peer holds one of ours that we do not know or has declared the current one dead.
    mutating func raiseGeneration(above received: UInt64, _ authority: some RecordAuthority) {
        let old = generation
        let above = max(received, generation)
        guard above < DigestEntry.maximumGeneration, !hasLeft else { return }
        generation = above + 1
        own.sequences = [:]
        nodes.update(myHash) {
            $0.dropRecords()
            $0.generation = generation
        }
        directives.append(.persistGeneration(generation))
        directives.append(.log(.generationRaised(from: old, to: generation)))
        publishAll(authority)
    }

    /// Minimum seconds between generations forced by claims. Each one makes the whole mesh fetch all our records again.
    private static let minRaiseIntervalSeconds = 10.0

    /// Refutes a claim against this node with a newer identity, or with a new generation if the claim is `dead` or `left`.
    mutating func refute(_ claim: Claim, _ authority: some RecordAuthority) {
        guard !hasLeft, claim.state != .alive, let identity = own.identity else { return }
        let isFinal = claim.state == .dead || claim.state == .left
        // A lossy network causes many suspicions, and ordinary replies clear them too, so refute less often.
        let minIntervalSeconds =
            isFinal
            ? GossipMachine.minRaiseIntervalSeconds
            : settings.refutationSeconds * (isLossy && claim.state == .suspect ? 5 : 1)
        if let last = isFinal ? own.raisedAt : own.refutedAt, now.seconds(since: last) < minIntervalSeconds { return }
        if claim.version.generation > generation {
            // The claim is unverified: accept only a generation that a correct clock could have produced.
            guard claim.version.generation <= wallSeconds + UInt64(settings.futureLeewaySeconds) else { return }
            own.raisedAt = now
            raiseGeneration(above: claim.version.generation, authority)
        } else if claim.version.generation == generation, isFinal {
            own.raisedAt = now
            raiseGeneration(above: generation, authority)
        } else if claim.version.generation == generation, claim.version.sequence >= own.sequences[.identity] ?? 0 {
            own.refutedAt = now
            raiseHealthPenalty()
            // Exceed the claimed sequence, even if we never signed it.
            let sequence = own.sequences[.identity] ?? 0
            let claimed = min(claim.version.sequence, sequence + GossipMachine.maximumIdentitiesInFlight)
            own.sequences[.identity] = min(max(sequence, claimed), DigestEntry.maximumSequence(of: .identity))
            sign(.identity(identity), authority)
        }
    }

    // MARK: - Signing

    /// Signs the next version of one of our records, holds it and, unless it is a load, announces it.
    private mutating func sign(_ body: RecordBody, _ authority: some RecordAuthority) {
        let kind = body.kind
        let sequence = (own.sequences[kind] ?? 0) + 1
        guard sequence <= DigestEntry.maximumSequence(of: kind) else {
            raiseGeneration(above: generation, authority)
            return
        }
        var body = body
        if case .identity(var identity) = body {
            identity.gossip = WireLimits.version
            body = .identity(identity)
        }
        let record = Record(
            federation: federation, origin: me, version: Version(generation: generation, sequence: sequence),
            issuedAt: wallSeconds, body: body)
        do throws(SigningFailure) {
            let token = try authority.sign(record)
            guard token.count <= settings.maximumRecordBytes else {
                let reason = "\(token.count) bytes; \(settings.maximumRecordBytes) allowed"
                directives.append(.log(.notPublished(kind, reason: reason)))
                // Otherwise peers would go on using the previous one.
                if let catalog = record.catalog, catalog != Catalog(models: []) {
                    sign(.catalog(Catalog(models: [])), authority)
                }
                return
            }
            own.sequences[kind] = sequence
            nodes.update(myHash) {
                $0[kind] = SignedRecord(record: record, token: token)
                if kind == .load { $0.loadReceivedAt = now }
            }
            directives.append(.changed(.record(me, kind)))
            announceOwn(body)
        } catch {
            directives.append(.log(.notPublished(kind, reason: error.reason)))
        }
    }

    private mutating func announceOwn(_ body: RecordBody) {
        switch body {
        case .load: break
        case .identity(let identity) where isLagging && !identity.left:
            // A peer's request for the record might wait too long in our queue, and a refutation is what relieves that queue.
            sendOwnIdentity(to: pickTargets(excluding: nil))
        case .identity, .catalog:
            enqueueAnnouncement(PendingAnnouncement(origin: myHash, from: nil, isUrgent: body.kind == .identity))
        }
    }

    /// Sends the record itself, without announcing it first. The peers announce it in turn.
    private mutating func sendOwnIdentity(to peers: [UInt64]) {
        let delta = Delta(items: items(of: myHash) { kind, _ in kind == .identity }, isAnnounced: true)
        for hash in peers { exchange(with: hash, .delta(delta), .transfer) }
    }
}

extension Load {
    /// Whether any model was added or removed, changed its slots or its plans, or changed its running plus waiting requests by this fraction of
    /// its slots (or of the previous count, if that is larger).
    func differs(from old: Load, by fraction: Double) -> Bool {
        guard models.count == old.models.count else { return true }
        return zip(models, old.models).contains { new, old in
            guard new.id == old.id, new.slots == old.slots, new.servers?.planned == old.servers?.planned,
                new.servers?.asksUntil == old.servers?.asksUntil, new.servers?.promisedUntil == old.servers?.promisedUntil
            else { return true }
            // As floating point, so that no number from a backend can overflow.
            let before = Double(old.running) + Double(old.waiting)
            let after = Double(new.running) + Double(new.waiting)
            return (after - before).magnitude >= fraction * max(Double(old.slots), before, 1) && after != before
        }
    }
}
