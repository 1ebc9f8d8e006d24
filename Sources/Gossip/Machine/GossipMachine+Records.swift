// Accepting records from peers. This is the only way for such a record to enter the view.

extension GossipMachine {
    /// Accepts a record received outside gossip, such as the load attached to a response. The same checks apply.
    public mutating func observe(
        token: [UInt8], from peer: NodeID, now: Instant, wallSeconds: UInt64, authority: some RecordAuthority
    ) -> [Directive] {
        begin(now, wallSeconds)
        guard let entry = nodes[peer], peer != me else { return finish() }
        if entry.loadRecord?.token == token {
            counters.recordsKnown += 1
            return finish()
        }
        do throws(RecordRefusal) {
            let signed = try open(token, identity: entry.identityRecord, authority)
            guard signed.record.origin == peer, signed.record.body.kind != .identity else { throw RecordRefusal.wrongOrigin }
            try store(signed, from: peer, isAnnounced: false, authority)
        } catch {
            refuse(error, from: peer, origin: peer)
        }
        return finish()
    }

    /// Accepts the valid records of a delta.
    mutating func accept(_ delta: Delta, from peer: NodeID, _ authority: some RecordAuthority) {
        // An announced record is announced again even if it came from the fallback peer: our ring successor may depend on us for it.
        var announced: Set<UInt64> = []
        for item in delta.items.prefix(settings.deltaRecords) {
            if fetches.removeValue(forKey: item.origin) != nil { announced.insert(item.origin) }
            guard admitVerification(of: peer) else {
                counters.verificationsDeferred += 1
                return
            }
            do throws(RecordRefusal) {
                try accept(item, from: peer, isAnnounced: delta.isAnnounced || announced.contains(item.origin), authority)
            } catch {
                refuse(error, from: peer, origin: nodes[item.origin]?.id, isOwn: item.origin == peer.digestHash)
                // Skip the remaining records if the peer was just greylisted.
                if isGreylisted(peer) { return }
            }
        }
    }

    private mutating func accept(
        _ item: DeltaItem, from peer: NodeID, isAnnounced: Bool, _ authority: some RecordAuthority
    ) throws(RecordRefusal) {
        // 1. Records that we already hold, or older ones, need no verification.
        let slot = nodes.slot(of: item.origin)
        let generation = slot.map { nodes.entries[$0].generation }
        if let slot, let generation {
            let sequence = nodes.digests[slot][item.kind]
            if generation == item.version.generation, sequence == item.version.sequence,
                nodes.entries[slot][item.kind]?.token == item.token
            {
                counters.recordsKnown += 1
                return
            }
            let isOlderSequence = item.version.generation == generation && item.version.sequence < sequence
            if item.origin != myHash, item.version.generation < generation || isOlderSequence { throw .stale }
        } else if let tombstone = tombstones[item.origin], item.version.generation <= tombstone.generation {
            if item.kind == .identity, item.version.generation == tombstone.generation {
                try notifyOfTombstone(item, from: peer, authority)
            }
            throw .buried
        }
        if item.kind != .identity, generation != item.version.generation, slot == nil || item.origin != myHash {
            throw .unknownOrigin
        }
        // 2. Verify the origin's signature and that the record matches its header.
        if let cause = refused.cause(of: item.token, from: peer.digestHash) {
            // The peer was already penalised when the token was first rejected.
            counters.refusals[cause, default: 0] += 1
            return
        }
        let signed = try open(
            item.token, identity: item.kind == .identity ? nil : slot.flatMap { nodes.entries[$0].identityRecord },
            authority,
            from: peer)
        guard signed.record.body.kind == item.kind, signed.record.version == item.version,
            signed.record.origin.digestHash == item.origin
        else {
            throw .malformed
        }
        try store(signed, from: peer, isAnnounced: isAnnounced, authority)
    }

    /// Notifies a node that we hold a tombstone for it while others consider it alive, so that it returns with a higher generation. In a large
    /// mesh it might otherwise never contact us.
    private mutating func notifyOfTombstone(
        _ item: DeltaItem, from peer: NodeID, _ authority: some RecordAuthority
    ) throws(RecordRefusal) {
        if let notifiedAt = tombstones[item.origin]?.notifiedAt,
            now.seconds(since: notifiedAt) < GossipMachine.tombstoneNoticeSeconds
        {
            return
        }
        guard refused.cause(of: item.token, from: peer.digestHash) == nil else { return }
        let record = try open(item.token, identity: nil, authority, from: peer).record
        guard record.origin.digestHash == item.origin, record.version == item.version else { throw .malformed }
        guard let identity = record.identity, !identity.left else { return }
        if exchange(with: Contact(node: record.origin, address: identity.mesh), .ping, .warn) {
            tombstones[item.origin]?.notifiedAt = now
        }
    }

    /// Minimum seconds between tombstone notifications to one node.
    private static let tombstoneNoticeSeconds = 10.0

    /// Verifies a token and caches an inherent rejection, so that the same peer cannot make us verify it again.
    private mutating func open(
        _ token: [UInt8], identity: SignedRecord?, _ authority: some RecordAuthority, from peer: NodeID
    ) throws(RecordRefusal) -> SignedRecord {
        do throws(RecordRefusal) {
            return try open(token, identity: identity, authority)
        } catch {
            refused.insert(token, from: peer.digestHash, error)
            throw error
        }
    }

    /// Performs all checks on a record that do not depend on the view.
    private mutating func open(
        _ token: [UInt8], identity: SignedRecord?, _ authority: some RecordAuthority
    ) throws(RecordRefusal) -> SignedRecord {
        // Each kind has a fixed share, so that acceptance does not depend on arrival order.
        let maxBytes = settings.storedRecordBytes
        guard token.count <= maxBytes else { throw .oversized }
        counters.recordsVerified += 1
        let signed = try authority.openShared(token, identity: identity)
        guard signed.record.federation == federation else { throw .foreignFederation }
        guard signed.record.origin.isValid, (1...DigestEntry.maximumGeneration).contains(signed.record.version.generation),
            (1...DigestEntry.maximumSequence(of: signed.record.body.kind)).contains(signed.record.version.sequence)
        else { throw .malformed }
        guard signed.record.issuedAt <= wallSeconds &+ UInt64(settings.futureLeewaySeconds) else { throw .futureDated }
        if case .identity(let identity) = signed.record.body {
            guard identity.isWithinSizeLimits else { throw .malformed }
            if isPast(identity.certificateExpires) { throw .expired }
        }
        return signed
    }

    /// Stores a verified record if it is newer than the one held.
    private mutating func store(
        _ signed: SignedRecord, from peer: NodeID, isAnnounced: Bool, _ authority: some RecordAuthority
    ) throws(RecordRefusal) {
        let record = signed.record
        let kind = record.body.kind
        let hash = record.origin.digestHash
        // 1. Records of our own are never stored.
        if record.origin == me { return supersedeOwn(record, authority) }
        // 2. Reject generations covered by a tombstone.
        if let tombstone = tombstones[hash], record.version.generation <= tombstone.generation { throw .buried }
        guard let slot = nodes.slot(of: hash) else {
            try admit(signed, from: peer, isAnnounced: isAnnounced)
            return
        }
        // Two names with one hash cannot both be members.
        guard nodes.entries[slot].id == record.origin else { throw .malformed }
        // 3. Versions never decrease, and each version has exactly one content.
        if let held = nodes.entries[slot][kind], held.record.version == record.version {
            // The same content signed again (signatures are randomised) is no equivocation.
            if held.record != record {
                directives.append(.log(.equivocated(record.origin, kind)))
                penalise(record.origin, settings.greylistScore / 2)
                throw .equivocation
            }
            counters.recordsKnown += 1
            return
        }
        guard nodes.digests[slot].lacks(kind, record.version) else { throw .stale }
        let isNewGeneration = record.version.generation != nodes.entries[slot].generation
        let state = nodes.entries[slot].state
        if isNewGeneration {
            guard kind == .identity else { throw .unknownOrigin }
        } else if state == .dead || state == .left {
            throw .buried
        }
        // 4. Make room.
        let freedBytes = isNewGeneration ? nodes.entries[slot].recordBytes : nodes.entries[slot][kind]?.token.count ?? 0
        let accusedVersion = nodes.entries[slot].accusedVersion
        // Only a refutation signs the same identity again.
        let isRefutation = kind == .identity && !isNewGeneration && record.identity == nodes.entries[slot].identity
        let isAccused = state != .alive || unconfirmedSuspicions[hash] != nil
        try makeRoom(for: signed.token.count - freedBytes, excluding: hash)
        // 5. Store the record.
        nodes.update(hash) {
            if isNewGeneration {
                $0.dropRecords()
                $0.generation = record.version.generation
                $0.unexplainedFailures = 0
            }
            $0[kind] = signed
            $0.lastContactAt = now
            if kind == .load { $0.loadReceivedAt = now }
        }
        counters.recordsAccepted += 1
        directives.append(.changed(.record(record.origin, kind)))
        if case .identity(let identity) = record.body {
            if identity.left {
                setState(hash, .left)
            } else if record.version > accusedVersion {
                acceptRefutation(hash, from: peer)
            }
        }
        // A node that has restarted was really down.
        if isNewGeneration { nodes.touch(hash) { $0.forgetFalseSuspicions() } }
        // Another node has suspected it by mistake. A suspicion of our own has counted when it ended.
        if isRefutation, state == .alive { nodes.touch(hash) { $0.recordFalseSuspicions(1, settings, now: now) } }
        // A refutation is urgent only where the accusation went. If every node announced it, slow ones would fall behind, be suspected and
        // refute in turn. On a lossy network, rounds would spread it too slowly.
        let mayWaitForRounds = isRefutation && !isAccused && losses.worstRate(apartFrom: hash) <= settings.lossyShare
        announceIfNeeded(record, hash, from: peer, isAnnounced: isAnnounced && !mayWaitForRounds)
    }

    /// Moves to a higher generation if a record in our name is from an earlier run or a duplicate node.
    private mutating func supersedeOwn(_ record: Record, _ authority: some RecordAuthority) {
        guard record.version.generation >= generation else { return }
        if let held = nodes[myHash]?[record.body.kind]?.record, record.version <= held.version {
            guard record.version == held.version, record != held else { return }
        }
        directives.append(.log(.signedElsewhere))
        raiseGeneration(above: record.version.generation, authority)
    }

    /// Adds an unknown node. Only an identity record can do so.
    private mutating func admit(_ signed: SignedRecord, from peer: NodeID, isAnnounced: Bool) throws(RecordRefusal) {
        let record = signed.record
        guard case .identity(let identity) = record.body else { throw .unknownOrigin }
        let hash = record.origin.digestHash
        if nodes.count >= settings.maximumNodes {
            guard let oldest = oldestTerminated(excluding: hash) else { throw .full }
            replaceWithTombstone(oldest)
        }
        try makeRoom(for: signed.token.count, excluding: hash)
        tombstones[hash] = nil
        var entry = NodeEntry(id: record.origin, hash: hash, generation: record.version.generation, now: now)
        entry[.identity] = signed
        entry.state = identity.left ? .left : .alive
        nodes.insert(entry)
        newlyAdmitted.append(hash)
        if identity.left { retireAt = min(retireAt, now.adding(seconds: settings.forgetAfterSeconds)) }
        if !usesActiveView { probeOrder.insert(hash, at: Int.random(in: 0...probeOrder.count, using: &random)) }
        counters.recordsAccepted += 1
        directives.append(.changed(.record(entry.id, .identity)))
        directives.append(.changed(.nodeState(entry.id, from: nil, to: entry.state)))
        announceIfNeeded(record, hash, from: peer, isAnnounced: isAnnounced)
    }

    /// Evicts dead and left nodes until `bytes` more fit.
    private mutating func makeRoom(for bytes: Int, excluding hash: UInt64) throws(RecordRefusal) {
        while bytes > 0, nodes.recordBytes + bytes > settings.memoryBytes {
            guard let oldest = oldestTerminated(excluding: hash) else { throw .full }
            replaceWithTombstone(oldest)
        }
    }

    /// The node that has been dead or left the longest.
    private func oldestTerminated(excluding hash: UInt64) -> UInt64? {
        let terminated = (nodes.down + nodes.left).map { nodes.entries[$0] }.filter {
            $0.state != .unreachable && $0.hash != hash
        }
        return terminated.min { ($0.stateSince, $0.hash) < ($1.stateSince, $1.hash) }?.hash
    }

    /// Announces a new record immediately. Records received while catching up are announced only if they came directly from their origin.
    private mutating func announceIfNeeded(_ record: Record, _ hash: UInt64, from peer: NodeID, isAnnounced: Bool) {
        guard record.body.kind != .load, isAnnounced || record.origin == peer else { return }
        enqueueAnnouncement(PendingAnnouncement(origin: hash, from: peer, isUrgent: record.body.kind == .identity))
    }

    private mutating func refuse(_ cause: RecordRefusal, from peer: NodeID, origin: NodeID?, isOwn: Bool = true) {
        counters.refusals[cause, default: 0] += 1
        penalise(peer, isOwn ? cause.penalty : cause.relayPenalty)
        // Late and out-of-order records are normal in gossip, so they are not logged.
        if cause != .stale, cause != .unknownOrigin, cause != .buried {
            directives.append(.log(.refused(cause, from: peer, origin: origin)))
        }
    }

    /// Whether a certificate's expiry has passed, allowing for clock skew.
    func isPast(_ end: UInt64) -> Bool {
        let (limit, overflow) = end.addingReportingOverflow(UInt64(settings.futureLeewaySeconds))
        return !overflow && limit < wallSeconds
    }
}

// Nodes that are no longer trusted: the authority rejects their records from now on, and their stored state is removed.

extension GossipMachine {
    /// Removes all state for nodes that are no longer trusted. No tombstone is left, because the authority decides whether such a node may return
    /// when it verifies its records.
    ///
    /// - Parameter isWithdrawn: called with each node and its stored identity.
    public mutating func forget(
        where isWithdrawn: (NodeID, Identity) -> Bool, now: Instant, wallSeconds: UInt64
    ) -> [Directive] {
        begin(now, wallSeconds)
        let withdrawn = nodes.byName.map { nodes.entries[$0] }.filter { entry in
            entry.hash != myHash && entry.identity.map { isWithdrawn(entry.id, $0) } ?? false
        }
        for entry in withdrawn {
            remove(entry.hash)
            pendingUpdates.removeAll { $0.origin == entry.hash }
            pendingClaims.removeAll { $0.node == entry.id }
            directives.append(.changed(.forgotten(entry.id)))
        }
        return finish()
    }
}

extension Identity {
    /// Whether all fields are within their size limits.
    var isWithinSizeLimits: Bool {
        scope?.utf8.count ?? 0 <= Self.maxScopeBytes && issuers?.count ?? 0 <= Self.maxIssuers
            && (issuers ?? []).allSatisfy { $0.utf8.count <= Self.maxIssuerBytes }
            && ledger?.utf8.count ?? 0 <= Self.maxLedgerBytes && via?.count ?? 0 <= Self.maximumRelays
    }
}
