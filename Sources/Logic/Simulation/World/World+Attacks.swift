import Gossip

// Attacks by hostile members, in addition to normal gossip. Their certificates are valid; only their messages are not.

extension World {
    mutating func misbehave(_ node: Int, _ misbehaviour: Step.Misbehaviour?) {
        let wasHostile = nodes[node].misbehaviour != nil
        nodes[node].misbehaviour = misbehaviour
        updatePresence(node)
        if !wasHostile, nodes[node].isRunning { scheduleAttack(node) }
    }

    mutating func scheduleAttack(_ node: Int) {
        guard let misbehaviour = nodes[node].misbehaviour else { return }
        let wait: UInt64 = misbehaviour == .flood ? 100_000_000 : 1_000_000_000
        queue.push(Event(.mischief, at: now + wait, subject: node, tag: nodes[node].epoch))
    }

    mutating func performAttack(_ event: Event) {
        let node = Int(event.subject)
        guard let misbehaviour = nodes[node].misbehaviour, nodes[node].isRunning, nodes[node].epoch == event.tag else {
            return
        }
        scheduleAttack(node)
        guard !nodes[node].isPaused else { return }
        let others = nodes.indices.filter { $0 != node && nodes[$0].isRunning && !nodes[$0].hasLeft }
        let targets = random.pick(World.targetCount, of: others)
        switch misbehaviour {
        case .forge: for target in targets { sendToken(forgery(by: node), from: node, to: target) }
        case .replay: for target in targets { sendToken(replay(), from: node, to: target) }
        case .foreign: for target in targets { sendToken(foreign(by: node), from: node, to: target) }
        case .oversized: for target in targets { sendToken(oversized(by: node), from: node, to: target) }
        case .future: for target in targets { sendToken(future(by: node), from: node, to: target) }
        case .equivocate: equivocate(node, others)
        case .accuse: for target in targets { sendMessage(target, Message(.ping, claims: accusations(by: node)), by: node) }
        case .withhold: break
        case .flood:
            for _ in 0..<World.floodMessages {
                let summary = Summary(hash: random.next(), nodes: UInt32(truncatingIfNeeded: nodes.count))
                if let target = random.pick(1, of: others).first {
                    sendMessage(target, Message(.summary(summary)), by: node)
                }
            }
        }
    }

    /// Number of peers that a hostile member attacks at once.
    static let targetCount = 3
    /// Messages sent every tenth of a second when flooding.
    static let floodMessages = 20

    private mutating func sendToken(_ token: [UInt8]?, from node: Int, to target: Int) {
        guard let token, let item = item(token) else { return }
        sendMessage(target, Message(.delta(Delta(items: [item], isAnnounced: true))), by: node)
    }

    /// Wraps a token in a delta item with its own claimed header; nil if it cannot be parsed.
    private func item(_ token: [UInt8]) -> DeltaItem? {
        guard let record = try? Token.read(token).token.record else { return nil }
        return DeltaItem(
            origin: record.origin.digestHash, kind: record.body.kind, version: record.version, token: token)
    }

    private mutating func sendMessage(_ target: Int, _ message: Message, by node: Int) {
        let contact = Contact(node: nodes[target].id, address: nodes[target].address)
        send(message, from: node, exchange: nil, to: contact, timeoutSeconds: 5)
    }

    // MARK: - Malicious records

    /// Forges another node's next identity in one of three ways.
    private mutating func forgery(by node: Int) -> [UInt8]? {
        guard let victim = randomOtherNode(node) else { return nil }
        let certificate = nodes[victim].certificate
        let own = nodes[node].certificate
        let record = identityRecord(of: victim, certificate: certificate)
        switch random.next() % 3 {
        case 0:
            // Use the victim's certificate with the wrong key.
            return registry.make(record, by: certificate, key: random.next(), byteCount: scenario.records.identityBytes)
                .bytes
        case 1:
            // Use the attacker's own valid certificate and key.
            return signedToken(record, by: own, byteCount: scenario.records.identityBytes)
        default:
            // Flip a bit in a genuine token.
            guard var token = nodes[victim].process?.machine.ownRecord(.identity)?.token, token.count > 80 else {
                return nil
            }
            let place = token.count - 1 - Int(random.next() % UInt64(token.count / 4))
            token[place] ^= 1
            return token
        }
    }

    private mutating func replay() -> [UInt8]? {
        guard let old = registry.replayTokens, !old.isEmpty else { return nil }
        return old[Int(random.next() % UInt64(old.count))]
    }

    private mutating func foreign(by node: Int) -> [UInt8]? {
        guard let victim = randomOtherNode(node) else { return nil }
        var certificate = nodes[victim].certificate
        certificate.root = .foreign
        let record = identityRecord(of: victim, certificate: certificate)
        return signedToken(record, by: certificate, byteCount: scenario.records.identityBytes)
    }

    private mutating func oversized(by node: Int) -> [UInt8]? {
        let certificate = nodes[node].certificate
        let record = identityRecord(of: node, certificate: certificate)
        return signedToken(record, by: certificate, byteCount: scenario.settings.storedRecordBytes + 1)
    }

    private mutating func future(by node: Int) -> [UInt8]? {
        let certificate = nodes[node].certificate
        var record = identityRecord(of: node, certificate: certificate)
        record.issuedAt += UInt64(scenario.settings.futureLeewaySeconds) * 2 + 86_400
        return signedToken(record, by: certificate, byteCount: scenario.records.identityBytes)
    }

    /// Publishes one catalog through the machine, and sends a different one with the same version to half of the nodes.
    private mutating func equivocate(_ node: Int, _ others: [Int]) {
        nodes[node].catalogNumber += 1
        publishCatalog(node)
        guard var record = nodes[node].process?.machine.ownRecord(.catalog)?.record else { return }
        record.body = .catalog(Catalog(models: [.simulated("other\(nodes[node].catalogNumber)")]))
        let certificate = nodes[node].certificate
        let token = signedToken(record, by: certificate, byteCount: scenario.records.catalogBytes)
        for target in others where target % 2 == 0 { sendToken(token, from: node, to: target) }
    }

    private func accusations(by node: Int) -> [Claim] {
        nodes.indices.filter { $0 != node && observations[node, $0].isAlive }.prefix(WireLimits.claims).map { other in
            let observation = observations[node, other]
            return Claim(
                node: nodes[other].id,
                version: Version(generation: observation.generation, sequence: UInt64(observation.identity)),
                state: .dead)
        }
    }

    /// Signs with the certificate's real key, without recording the version as one that the origin's machine signed.
    private func signedToken(_ record: Record, by certificate: Certificate, byteCount: Int) -> [UInt8] {
        let key = registry.secrets.key(of: certificate.node, number: certificate.key)
        return registry.make(record, by: certificate, key: key, byteCount: byteCount).bytes
    }

    private mutating func randomOtherNode(_ node: Int) -> Int? {
        random.pick(1, of: nodes.indices.filter { $0 != node && nodes[$0].isRunning }).first
    }

    /// The node's next identity, falsely marked as draining.
    private func identityRecord(of node: Int, certificate: Certificate) -> Record {
        let latest = nodes[node].process?.machine.ownRecord(.identity)?.record.version ?? Version(generation: 1, sequence: 0)
        let identity = Identity(
            api: "", mesh: nodes[node].address, certificate: certificate.text, certificateExpires: certificate.notAfter,
            software: "simulated", draining: true)
        return Record(
            federation: certificate.root == .foreign ? "foreign" : World.federation, origin: nodes[node].id,
            version: Version(generation: latest.generation, sequence: latest.sequence + 1),
            issuedAt: nodes[node].clock.seconds(at: now), body: .identity(identity))
    }
}
