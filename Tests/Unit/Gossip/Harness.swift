import Gossip

/// One machine whose events the test delivers directly.
struct Harness {
    var machine: GossipMachine
    var now = Instant(nanoseconds: 1_000_000_000)
    let wallSeconds: UInt64 = 1_700_000_000
    let me = node("me")

    init(settings: Settings = Settings()) {
        machine = GossipMachine(
            federation: "test", me: node("me"), generation: 100, settings: settings, seeds: [], random: 1, now: now,
            wallSeconds: wallSeconds)
        _ = publish(.identity(identity(of: me)))
    }

    mutating func publish(_ body: RecordBody) -> [Directive] {
        machine.publish(body, now: now, wallSeconds: wallSeconds, authority: FakeAuthority(signer: me))
    }

    mutating func tick(after seconds: Double) -> [Directive] {
        now = now.adding(seconds: seconds)
        return machine.onTick(now: now, wallSeconds: wallSeconds, authority: FakeAuthority(signer: me))
    }

    mutating func receive(_ body: Message.Body, claims: [Claim] = [], from name: String = "peer") -> (
        reply: Message?, directives: [Directive]
    ) {
        machine.onExchange(
            Message(body, claims: claims), from: node(name), now: now, wallSeconds: wallSeconds,
            authority: FakeAuthority(signer: me))
    }

    mutating func receive(_ items: DeltaItem...) -> [Directive] { receive(.delta(Delta(items: items))).directives }

    /// Delivers the node's first identity, which makes it a member.
    mutating func introduce(_ name: String) { _ = receive(item(name, .identity(identity(of: node(name))))) }

    func item(
        _ name: String, _ body: RecordBody, generation: UInt64 = 7, sequence: UInt64 = 1, federation: String = "test",
        issuedAt: UInt64? = nil, by authority: FakeAuthority? = nil
    ) -> DeltaItem {
        let record = Record(
            federation: federation, origin: node(name), version: Version(generation: generation, sequence: sequence),
            issuedAt: issuedAt ?? wallSeconds, body: body)
        let token = (try? (authority ?? FakeAuthority(signer: node(name))).sign(record)) ?? []
        return DeltaItem(origin: node(name).digestHash, kind: body.kind, version: record.version, token: token)
    }

    func refusals(_ cause: RecordRefusal) -> UInt64 { machine.counters.refusals[cause] ?? 0 }
}
