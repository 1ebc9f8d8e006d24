import Base
import Dialects
import Gossip
import LocalModels
import Selection
import Transport

/// A node-to-node header is invalid.
struct PeerFieldError: Error, Equatable {
    let reason: String
}

/// The `Meshnode-` headers of a forwarded request: everything that admission needs before the body is sent.
///
/// Only the values that this version writes are accepted. Missing headers have defaults, and unknown `Meshnode-` headers are ignored for later
/// versions.
struct PeerFields: Equatable {
    static let maxTokens = 1_000_000_000
    static let maxSeconds = 86_400
    static let maxTextBytes = 1024

    var model: String?
    var requestID = RequestID.empty
    var user = ""
    var mayQueue = false
    var priority = Priority.interactive
    /// Whether the entry node treats the user as heavy.
    var isHeavy = false
    var patience = Patience.ordinary
    /// Estimated token counts.
    var promptTokens = 0
    var answerTokens = 0
    /// How much longer the client waits, or nil if there is no deadline.
    var nanosecondsLeft: UInt64?
    /// Whether the request continues a response that another site began.
    var continues = false
    /// Whether the entry node wants the body kept.
    var asksToKeep = false
    /// Whether the user's residency forbids passing the request on to a hosted service.
    var mustStay = false
    /// The `Candidate.tag` of each site that it may not move to; nil if it must stay in this node's queue.
    var barredSites: [UInt32]?
    var history = AttemptHistory()
    var filled: FilledFields?
    /// The weights that must answer; nil for any.
    var variant: VariantBinding?

    init() {}

    private enum Name: UInt8 {
        case model, requestID, user, admission, priority, tokens, deadline, identity, continues, keep, base, history, filled
        case variant, wait, stay, lane, elsewhere

        init?(_ text: UnsafeRawBufferPointer) {
            guard text.count > 9 else { return nil }
            // The names differ in their tenth letter.
            switch text[9] | 0x20 {
            case UInt8(ascii: "m"): self = .model
            case UInt8(ascii: "r"): self = .requestID
            case UInt8(ascii: "u"): self = .user
            case UInt8(ascii: "a"): self = .admission
            case UInt8(ascii: "p"): self = .priority
            case UInt8(ascii: "t"): self = .tokens
            case UInt8(ascii: "d"): self = .deadline
            case UInt8(ascii: "i"): self = .identity
            case UInt8(ascii: "c"): self = .continues
            case UInt8(ascii: "k"): self = .keep
            case UInt8(ascii: "b"): self = .base
            case UInt8(ascii: "h"): self = .history
            case UInt8(ascii: "f"): self = .filled
            case UInt8(ascii: "v"): self = .variant
            case UInt8(ascii: "w"): self = .wait
            case UInt8(ascii: "s"): self = .stay
            case UInt8(ascii: "l"): self = .lane
            case UInt8(ascii: "e"): self = .elsewhere
            default: return nil
            }
            guard equalsFolded(text, self.text) else { return nil }
        }

        var text: StaticString {
            switch self {
            case .model: "meshnode-model"
            case .requestID: "meshnode-request-id"
            case .user: "meshnode-user"
            case .admission: "meshnode-admission"
            case .priority: "meshnode-priority"
            case .tokens: "meshnode-tokens"
            case .deadline: "meshnode-deadline"
            case .identity: "meshnode-identity"
            case .continues: "meshnode-continues"
            case .keep: "meshnode-keep"
            case .base: "meshnode-base"
            case .history: "meshnode-history"
            case .filled: "meshnode-filled"
            case .variant: "meshnode-variant"
            case .wait: "meshnode-wait"
            case .stay: "meshnode-stay"
            case .lane: "meshnode-lane"
            case .elsewhere: "meshnode-elsewhere"
            }
        }
    }

    /// - Throws: if a header appears twice or has an invalid value.
    init(_ head: borrowing HTTPHead, in bytes: UnsafeRawBufferPointer) throws(PeerFieldError) {
        var seen: UInt32 = 0
        for field in head.fields where field.name == .meshnode {
            let text = UnsafeRawBufferPointer(rebasing: bytes[field.nameRange])
            guard let name = Name(text) else { continue }
            let bit: UInt32 = 1 << name.rawValue
            guard seen & bit == 0 else { throw PeerFieldError(reason: "\(name.text) appears twice") }
            seen |= bit
            try take(name, UnsafeRawBufferPointer(rebasing: bytes[field.valueRange]))
        }
    }

    private mutating func take(_ name: Name, _ value: UnsafeRawBufferPointer) throws(PeerFieldError) {
        switch name {
        case .identity: break
        case .stay: mustStay = true
        case .lane:
            guard MeshWire.equal(value, "heavy") else { throw invalid(name, "heavy") }
            isHeavy = true
        case .elsewhere:
            barredSites = Self.sites(value)
            guard barredSites != nil else { throw invalid(name, "any, then ; not=N for each of at most 64 nodes") }
        case .model: model = try text(value, name)
        case .requestID: requestID = RequestID(utf8: try bounded(value, name))
        case .user: user = try text(value, name)
        case .admission:
            if MeshWire.equal(value, "queue") {
                mayQueue = true
            } else if !MeshWire.equal(value, "refuse") {
                throw invalid(name, "queue or refuse")
            }
        case .priority:
            guard let found = Priority.allCases.first(where: { value.elementsEqual($0.rawValue.utf8) }) else {
                throw invalid(name, "interactive or batch")
            }
            priority = found
        case .wait:
            guard let found = Patience(rawValue: try text(value, name)) else {
                throw invalid(name, "brief, ordinary or deadline")
            }
            patience = found
        case .tokens:
            var reader = Digits(value)
            guard reader.skip("prompt="), let prompt = reader.number(upTo: Self.maxTokens), reader.skip("; answer="),
                let answer = reader.number(upTo: Self.maxTokens), reader.isAtEnd
            else { throw invalid(name, "prompt=N; answer=M, up to \(Self.maxTokens) each") }
            promptTokens = prompt
            answerTokens = answer
        case .deadline:
            var reader = Digits(value)
            var milliseconds: Int?
            if let whole = reader.number(upTo: Self.maxSeconds), reader.skip("."), value.count - reader.position == 3,
                let rest = reader.number(upTo: 999), reader.isAtEnd
            {
                milliseconds = whole * 1000 + rest
            }
            guard let milliseconds, milliseconds > 0, milliseconds <= Self.maxSeconds * 1000 else {
                throw invalid(name, "seconds above 0 and up to \(Self.maxSeconds), with three decimals")
            }
            nanosecondsLeft = UInt64(milliseconds) * 1_000_000
        case .continues:
            guard value.elementsEqual("1".utf8) else { throw invalid(name, "1") }
            continues = true
        case .keep, .base:
            guard (1...64).contains(value.count) else { throw invalid(name, "1 to 64 bytes") }
            asksToKeep = true
        case .history:
            guard let parsed = AttemptHistory(value) else {
                throw invalid(name, "left=N; crashes=N; ran=N; proven=0 or 1; stop=0 or 1")
            }
            history = parsed
        case .variant:
            variant = VariantBinding(text: try text(value, name))
            guard variant != nil else { throw invalid(name, "strength=same or notDifferent, then the evidence of weights") }
        case .filled:
            filled = FilledFields(String(decoding: value, as: UTF8.self))
            guard filled != nil else { throw invalid(name, "names of fields, at most \(FilledFields.maxBytes) bytes") }
        }
    }

    private static func sites(_ value: UnsafeRawBufferPointer) -> [UInt32]? {
        var reader = Digits(value)
        guard reader.skip("any") else { return nil }
        var tags: [UInt32] = []
        while !reader.isAtEnd {
            guard tags.count < Shortlist.maxCandidates, reader.skip("; not="), let tag = reader.number(upTo: Int(UInt32.max))
            else { return nil }
            tags.append(UInt32(tag))
        }
        return tags
    }

    private func text(_ value: UnsafeRawBufferPointer, _ name: Name) throws(PeerFieldError) -> String {
        String(decoding: try bounded(value, name), as: UTF8.self)
    }

    private func bounded(_ value: UnsafeRawBufferPointer, _ name: Name) throws(PeerFieldError) -> UnsafeRawBufferPointer {
        guard value.count <= Self.maxTextBytes else { throw invalid(name, "at most \(Self.maxTextBytes) bytes") }
        return value
    }

    private func invalid(_ name: Name, _ allowed: String) -> PeerFieldError {
        PeerFieldError(reason: "\(name.text) takes \(allowed)")
    }

    static func tokens(_ prompt: Int, _ answer: Int) -> ShortText {
        var text = ShortText()
        text.append("prompt=")
        text.append(min(max(prompt, 0), maxTokens))
        text.append("; answer=")
        text.append(min(max(answer, 0), maxTokens))
        return text
    }

    /// Returns nil if there is no deadline.
    static func secondsLeft(_ deadline: UInt64, now: UInt64) -> ShortText? {
        guard deadline != .max else { return nil }
        // Round up, so that the request never times out early.
        let left = deadline > now ? deadline - now : 1
        let milliseconds = left / 1_000_000 + (left % 1_000_000 > 0 ? 1 : 0)
        let bounded = Int(min(max(milliseconds, 1), UInt64(maxSeconds) * 1000))
        var text = ShortText()
        text.append(bounded / 1000)
        text.append(".")
        text.append(bounded / 100 % 10)
        text.append(bounded / 10 % 10)
        text.append(bounded % 10)
        return text
    }
}

/// A reader for literal words and unsigned decimal integers.
struct Digits {
    let bytes: UnsafeRawBufferPointer
    private(set) var position = 0

    init(_ bytes: UnsafeRawBufferPointer) { self.bytes = bytes }

    var isAtEnd: Bool { position == bytes.count }

    mutating func skip(_ word: StaticString) -> Bool {
        guard bytes.count - position >= word.utf8CodeUnitCount else { return false }
        for index in 0..<word.utf8CodeUnitCount where bytes[position + index] != word.utf8Start[index] { return false }
        position += word.utf8CodeUnitCount
        return true
    }

    mutating func number(upTo maximum: Int) -> Int? {
        let start = position
        var value = 0
        while position < bytes.count, bytes[position] >= 48, bytes[position] <= 57 {
            value = value * 10 + Int(bytes[position] - 48)
            guard value <= maximum else { return nil }
            position += 1
        }
        return position > start ? value : nil
    }
}

extension Stream {
    /// Checks that the peer's certificate is that of the expected node.
    @inline(never)
    public func checkPeer(is expected: NodeID) throws(TransportError) {
        guard let found = peerIdentity as? NodeID, found == expected else {
            throw TransportError(.tls, "another node answers where \(expected) was expected")
        }
    }
}

extension HTTPClientConnection {
    func field(_ name: StaticString, _ value: ShortText) { value.withBytes { field(name, $0) } }
}
