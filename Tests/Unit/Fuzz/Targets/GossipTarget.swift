import FoundationEssentials
import Gossip

/// Decodes the input as a gossip message, and delivers it to a node. Whatever the node sends next must be valid.
enum GossipTarget {
    static func run(_ input: [UInt8]) throws {
        guard let message = try? Message.decode(input) else { return }
        if input.first == WireLimits.version { try check(message.encode(), equals: input, "a message has one encoding") }
        try check(message.encodedByteCount, equals: message.encode().count, "the computed size is exact")
        try checkRoundTrip(message)
        for sent in try deliver(message) { try checkRoundTrip(sent) }
    }

    private static func checkRoundTrip(_ message: Message) throws {
        let decoded = try? Message.decode(message.encode())
        try check(decoded?.body, equals: message.body, "a message can be read by its receiver")
    }

    /// Returns the reply, and the requests of the next rounds.
    private static func deliver(_ message: Message) throws -> [Message] {
        let authority = UnsignedAuthority()
        let wallSeconds: UInt64 = 1_700_000_000
        let peer = NodeID(site: "peer", node: "n1")
        var now = Instant(nanoseconds: 1_000_000_000)
        var machine = GossipMachine(
            federation: "test", me: NodeID(site: "me", node: "n1"), generation: 100, seeds: [], random: 1, now: now,
            wallSeconds: wallSeconds)
        let identity = Identity(
            api: "https://a", mesh: "a:1", certificate: "c", certificateExpires: 1_800_000_000, software: "s")
        var directives = machine.publish(.identity(identity), now: now, wallSeconds: wallSeconds, authority: authority)
        let introduction = Record(
            federation: "test", origin: peer, version: Version(generation: 7, sequence: 1), issuedAt: wallSeconds,
            body: .identity(identity))
        let item = DeltaItem(
            origin: peer.digestHash, kind: .identity, version: introduction.version, token: try authority.sign(introduction))
        _ = machine.onExchange(
            Message(.delta(Delta(items: [item]))), from: peer, now: now, wallSeconds: wallSeconds, authority: authority)
        try check(machine.node(peer) != nil, "the sender is a member")
        let answer = machine.onExchange(message, from: peer, now: now, wallSeconds: wallSeconds, authority: authority)
        directives += answer.directives
        for _ in 0..<3 {
            now = now.adding(seconds: 1)
            directives += machine.onTick(now: now, wallSeconds: wallSeconds, authority: authority)
        }
        var sent = answer.reply.map { [$0] } ?? []
        for case .exchange(_, _, let request, _) in directives { sent.append(request) }
        return sent
    }
}

/// A token is the record's JSON. So the fuzzer can write any record, as a member of the federation can about itself.
private struct UnsignedAuthority: RecordAuthority {
    func sign(_ record: Record) throws(SigningFailure) -> [UInt8] {
        let encoder = JSONEncoder()
        encoder.outputFormatting = .sortedKeys
        do { return Array(try encoder.encode(record)) } catch { throw SigningFailure("\(error)") }
    }

    func open(_ token: [UInt8], identity: Identity?) throws(RecordRefusal) -> Record {
        guard let record = try? JSONDecoder().decode(Record.self, from: Data(token)) else { throw .malformed }
        guard record.identity != nil || identity != nil else { throw .unknownOrigin }
        return record
    }
}
