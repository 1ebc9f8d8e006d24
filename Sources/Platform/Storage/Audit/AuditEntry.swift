import Base
import Trust

/// An event submitted to the audit log.
public struct AuditEvent: Sendable, Equatable {
    public var kind: AuditKind
    /// Who did it: an operator's name, a node, a network address.
    public var actor: String
    /// What it was done to.
    public var subject: String
    /// A human-readable line. Must not contain secrets.
    public var detail: String
    /// Time of the event, in milliseconds since 1970; for coalesced events, of the last one.
    public var at: UInt64
    /// Time of the first of several coalesced events.
    public var firstAt: UInt64
    /// How often it happened.
    public var count: UInt64

    init(_ kind: AuditKind, actor: String, subject: String, detail: String, at: UInt64) {
        self.kind = kind
        self.actor = AuditText.clean(actor, bytes: AuditText.maxNameBytes)
        self.subject = AuditText.clean(subject, bytes: AuditText.maxNameBytes)
        self.detail = AuditText.clean(detail, bytes: AuditText.maxDetailBytes)
        self.at = at
        firstAt = at
        count = 1
    }
}

/// One link of the audit log's chain.
public struct AuditEntry: Sendable, Equatable {
    /// Starts at 1 and has no gaps.
    public var sequence: UInt64
    /// Milliseconds since 1970; for coalesced events, the time of the last one.
    public var at: UInt64
    public var firstAt: UInt64
    public var count: UInt64
    /// The raw value of an `AuditKind`, possibly from a later version.
    public var kind: String
    public var actor: String
    public var subject: String
    public var detail: String
    /// Covers this entry and the previous hash; see `AuditChain`.
    public var hash: SHA256Digest

    init(_ event: AuditEvent, sequence: UInt64, after previous: SHA256Digest) {
        self.sequence = sequence
        at = event.at
        firstAt = event.firstAt
        count = event.count
        kind = event.kind.rawValue
        actor = event.actor
        subject = event.subject
        detail = event.detail
        hash = previous
        hash = AuditChain.hash(of: self, after: previous)
    }

    /// Creates an entry from stored values.
    init(
        sequence: UInt64, at: UInt64, firstAt: UInt64, count: UInt64, kind: String, actor: String, subject: String,
        detail: String, hash: SHA256Digest
    ) {
        self.sequence = sequence
        self.at = at
        self.firstAt = firstAt
        self.count = count
        self.kind = kind
        self.actor = actor
        self.subject = subject
        self.detail = detail
        self.hash = hash
    }
}

/// The latest position of a hash chain. It is sent to peers, which store it as witnesses.
public struct ChainHead: Sendable, Equatable {
    /// Sequence number of the newest entry; 0 if there is none.
    public var sequence: UInt64
    public var hash: SHA256Digest

    public init(sequence: UInt64, hash: SHA256Digest) {
        self.sequence = sequence
        self.hash = hash
    }
}

/// What an entry of the audit log is about.
public enum AuditKind: String, Sendable, CaseIterable {
    /// This node admitted another node to the federation.
    case join
    /// A join attempt was refused.
    case joinRefused
    /// An invitation was made.
    case invite
    /// A site or node was revoked.
    case revocation
    /// A certificate was renewed.
    case renewal
    /// The federation's root changed, or a step towards that was taken.
    case rollover
    /// The access policy changed.
    case policy
    /// An operator did something to this node.
    case `operator`
    /// A peer, or a message from a peer, was rejected.
    case refusal
    /// An operator's block was set, lifted or enforced.
    case block
    /// An event of the log itself: it started, lost entries, or a witness disagrees.
    case audit

    /// Whether unauthenticated parties can trigger such entries at will. Repeats are then coalesced into a count.
    var isCoalesced: Bool { self == .refusal || self == .joinRefused }
}

/// The audit log's hash chain. Each hash is SHA-256 over the previous hash and the entry, so changing, removing or inserting an entry changes all
/// later hashes. The chain starts from the identity of the log's owner.
///
/// Canonical bytes of an entry (integers are big-endian, strings are UTF-8 with a 4-byte length prefix):
/// `"meshnode-audit/1" ‖ previous hash (32) ‖ sequence (8) ‖ at (8) ‖ firstAt (8) ‖ count (8) ‖ kind ‖ actor ‖ subject ‖ detail`.
public enum AuditChain {
    private static let formatTag = "meshnode-audit/1"

    /// The hash that precedes a node's first entry: `"meshnode-audit/1 genesis" ‖ federation ‖ site ‖ node`.
    public static func genesis(federation: String, site: String, node: String) -> SHA256Digest {
        var bytes = Array("\(formatTag) genesis".utf8)
        for text in [federation, site, node] { append(text, to: &bytes) }
        return bytes.withUnsafeBytes { Digest.sha256($0) }
    }

    static func hash(of entry: AuditEntry, after previous: SHA256Digest) -> SHA256Digest {
        var bytes = Array(formatTag.utf8) + previous.bytes
        bytes.reserveCapacity(
            160 + entry.kind.utf8.count + entry.actor.utf8.count + entry.subject.utf8.count + entry.detail.utf8.count)
        for number in [entry.sequence, entry.at, entry.firstAt, entry.count] { append(number, width: 8, to: &bytes) }
        for text in [entry.kind, entry.actor, entry.subject, entry.detail] { append(text, to: &bytes) }
        return bytes.withUnsafeBytes { Digest.sha256($0) }
    }

    private static func append(_ text: String, to bytes: inout [UInt8]) {
        append(UInt64(text.utf8.count), width: 4, to: &bytes)
        bytes.append(contentsOf: text.utf8)
    }

    private static func append(_ number: UInt64, width: Int, to bytes: inout [UInt8]) {
        for shift in stride(from: (width - 1) * 8, through: 0, by: -8) {
            bytes.append(UInt8(truncatingIfNeeded: number >> UInt64(shift)))
        }
    }
}

/// Sanitizes text for the audit log: a single line of bounded length, with apparent secrets redacted.
enum AuditText {
    static let maxNameBytes = 256
    static let maxDetailBytes = 1024

    /// Replaces control characters with spaces, redacts secrets, and truncates at a character boundary.
    static func clean(_ text: String, bytes limit: Int) -> String {
        // Bound the work done on very long input.
        let bounded = text.utf8.count > limit * 4 ? String(text.prefix(limit * 4)) : text
        let words = bounded.split(separator: " ", omittingEmptySubsequences: false).map(redacted)
        let clean = words.joined(separator: " ").withoutControlCharacters
        return clean.utf8.count > limit ? truncated(clean, limit) : clean
    }

    /// A safety net for callers that pass a secret by mistake. Recognizes API keys, signed tokens and PEM by their format.
    private static func redacted(_ word: Substring) -> String {
        if word.hasPrefix("mk_") {
            let parts = word.split(separator: "_", maxSplits: 3)
            if parts.count == 4 { return parts[0...2].joined(separator: "_") + "_(hidden)" }
        }
        if word.hasPrefix("eyJ"), word.utf8.count > 32 { return "(hidden)" }
        if word.contains("-----BEGIN") { return "(hidden)" }
        return String(word)
    }

    private static func truncated(_ text: String, _ limit: Int) -> String {
        var prefix = ""
        for character in text {
            guard prefix.utf8.count + character.utf8.count <= limit - 3 else { break }
            prefix.append(character)
        }
        return prefix + "…"
    }
}
