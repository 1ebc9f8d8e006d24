import Gossip

/// One node's key, certificate and trusted roots, passed to its machine for one event.
struct SimulatedAuthority: RecordAuthority {
    let registry: Registry
    let certificate: Certificate
    let trust: RootTrust
    /// The token size for each record kind.
    let sizes: RecordModel
    /// The time on the node's own clock.
    let wallSeconds: UInt64

    /// Allowed clock skew at a certificate's expiry, as in the real authority.
    static let leewaySeconds: UInt64 = 300

    func sign(_ record: Record) throws(SigningFailure) -> [UInt8] {
        registry.sign(record, by: certificate, byteCount: sizes.byteCount(of: record.body.kind))
    }

    func open(_ token: [UInt8], identity: Identity?) throws(RecordRefusal) -> Record {
        try open(token, presented: identity?.certificate).record
    }

    func openShared(_ token: [UInt8], identity: SignedRecord?) throws(RecordRefusal) -> SignedRecord {
        try open(token, presented: identity?.certificate)
    }

    /// - Parameter presented: the certificate in the origin's identity; nil if unknown.
    private func open(_ token: [UInt8], presented: String?) throws(RecordRefusal) -> SignedRecord {
        let opened = try registry.open(token)
        let signer = opened.token.certificate
        let signed = opened.signed
        guard signer.root != .foreign else { throw .foreignFederation }
        guard trust.trusts(signer.root) else { throw .badSignature }
        guard signed.record.origin == registry.names[Int(signer.node)] else { throw .wrongOrigin }
        guard signer.notAfter + SimulatedAuthority.leewaySeconds >= wallSeconds else { throw .expired }
        if case .identity(let claimed) = signed.record.body {
            guard claimed.certificate == signer.text, claimed.certificateExpires == signer.notAfter else { throw .malformed }
        } else {
            guard presented == signer.text else { throw .unknownOrigin }
        }
        return signed
    }
}

extension RecordModel {
    func byteCount(of kind: RecordKind) -> Int {
        switch kind {
        case .identity: identityBytes
        case .catalog: catalogBytes
        case .load: loadBytes
        }
    }
}

/// Tracks who has signed what in the simulation, and caches verified tokens. Confined to its world's single thread.
final class Registry {
    /// A verified token and its record.
    final class Opened {
        let token: Token
        /// Shared by all machines that verify the token.
        let signed: SignedRecord

        init(token: Token, signed: SignedRecord) {
            self.token = token
            self.signed = signed
        }
    }

    let secrets: Secrets
    let names: [NodeID]
    private(set) var signed: [SignedVersions]
    private var cache: [Opened?]
    private var next: UInt64 = 0
    /// The earliest tokens of all nodes, for replay attacks; nil if they are not stored.
    private(set) var replayTokens: [[UInt8]]?
    private static let maxReplayTokens = 4096

    /// - Parameter storesForReplay: whether to store tokens for a scenario with replay attacks.
    init(seed: UInt64, names: [NodeID], storesForReplay: Bool) {
        self.secrets = Secrets(seed: mix64(seed ^ 0x7365_6372_6574))
        self.names = names
        self.signed = Array(repeating: SignedVersions(), count: names.count)
        var slots = 1024
        while slots < names.count * 8, slots < 1 << 17 { slots *= 2 }
        self.cache = Array(repeating: nil, count: slots)
        self.replayTokens = storesForReplay ? [] : nil
    }

    /// Creates a valid token and records that its version was signed.
    func sign(_ record: Record, by certificate: Certificate, byteCount: Int) -> [UInt8] {
        let key = secrets.key(of: certificate.node, number: certificate.key)
        let (bytes, token) = make(record, by: certificate, key: key, byteCount: byteCount)
        cache[slot(of: token.number)] = Opened(token: token, signed: SignedRecord(record: record, token: bytes))
        signed[Int(certificate.node)].add(record.body.kind, record.version)
        if let count = replayTokens?.count, count < Registry.maxReplayTokens { replayTokens?.append(bytes) }
        return bytes
    }

    /// Creates a token with an arbitrary key. Whether it is valid is up to the verifier.
    func make(
        _ record: Record, by certificate: Certificate, key: UInt64, byteCount: Int
    ) -> (bytes: [UInt8], token: Token) {
        next += 1
        let token = Token(
            certificate: certificate, certification: secrets.signature(on: certificate), number: next, record: record)
        return (token.bytes(signedWith: key, byteCount: byteCount), token)
    }

    /// Verifies the signatures on a token and its certificate, and returns its contents.
    func open(_ bytes: [UInt8]) throws(RecordRefusal) -> Opened {
        guard let number = Token.number(in: bytes) else { throw .malformed }
        if let opened = cache[slot(of: number)], opened.signed.token == bytes { return opened }
        let (token, signature) = try Token.read(bytes)
        let certificate = token.certificate
        guard Int(certificate.node) < names.count, token.certification == secrets.signature(on: certificate) else {
            throw .badSignature
        }
        let key = secrets.key(of: certificate.node, number: certificate.key)
        guard Token.signature(of: bytes, key: key) == signature else { throw .badSignature }
        let opened = Opened(token: token, signed: SignedRecord(record: token.record, token: bytes))
        cache[slot(of: number)] = opened
        return opened
    }

    private func slot(of number: UInt64) -> Int { Int(number & UInt64(cache.count - 1)) }
}

/// The highest sequences that one node has signed, by generation.
struct SignedVersions {
    private var generations: [DigestEntry] = []

    /// The highest generation signed.
    var highest: UInt64 { generations.last?.generation ?? 0 }

    mutating func add(_ kind: RecordKind, _ version: Version) {
        let index = generations.lastIndex { $0.generation <= version.generation }
        if let index, generations[index].generation == version.generation {
            generations[index][kind] = max(generations[index][kind], version.sequence)
            return
        }
        var entry = DigestEntry(origin: 0, generation: version.generation)
        entry[kind] = version.sequence
        generations.insert(entry, at: index.map { $0 + 1 } ?? 0)
    }

    /// Whether the node has signed all versions in `held`.
    func covers(_ held: DigestEntry) -> Bool {
        guard let entry = generations.last(where: { $0.generation <= held.generation }),
            entry.generation == held.generation
        else { return false }
        return held.identity <= entry.identity && held.catalog <= entry.catalog && held.load <= entry.load
    }
}

/// A certificate authority root in the simulation.
enum Root: UInt8, Sendable {
    case old = 0
    case new = 1
    /// The root of another federation.
    case foreign = 2
}

/// A simulated certificate: node, key number, root and expiry.
struct Certificate: Hashable, Sendable {
    var node: UInt32
    var key: UInt32
    var root: Root
    /// Seconds since 1970.
    var notAfter: UInt64

    /// The certificate's text form in an identity record.
    var text: String { "\(node).\(key).\(root.rawValue)" }
}

/// The roots that a node trusts.
struct RootTrust: Hashable, Sendable {
    var old = true
    var new = false

    func trusts(_ root: Root) -> Bool {
        switch root {
        case .old: old
        case .new: new
        case .foreign: false
        }
    }
}

/// A 64-bit keyed hash that stands in for signatures. No run will find a valid token without the key.
struct KeyedHash {
    private var state: UInt64

    init(key: UInt64) { state = mix64(key ^ 0x7369_676e_6564_2062) }

    mutating func add(_ word: UInt64) { state = mix64(state ^ word) &* 0x9e37_79b9_7f4a_7c15 }

    /// Hashes eight bytes at a time, then the remainder with its length.
    mutating func add(_ bytes: ArraySlice<UInt8>) {
        var word: UInt64 = 0
        var filled = 0
        for byte in bytes {
            word = word << 8 | UInt64(byte)
            filled += 1
            if filled == 8 {
                add(word)
                word = 0
                filled = 0
            }
        }
        add(word ^ UInt64(filled) << 56)
    }

    var value: UInt64 { mix64(state) }
}

/// The simulation's signing keys, derived from a seed. Code that creates a token must be given the key explicitly.
struct Secrets: Sendable {
    let seed: UInt64

    func key(of node: UInt32, number: UInt32) -> UInt64 {
        mix64(seed ^ mix64(UInt64(node) << 32 | UInt64(number)))
    }

    func key(of root: Root) -> UInt64 { mix64(seed ^ 0x726f_6f74 ^ UInt64(root.rawValue) << 56) }

    func signature(on certificate: Certificate) -> UInt64 {
        var hash = KeyedHash(key: key(of: certificate.root))
        hash.add(UInt64(certificate.node) << 32 | UInt64(certificate.key))
        hash.add(certificate.notAfter)
        return hash.value
    }
}
