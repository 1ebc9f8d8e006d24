// Version 1: fixed widths, big-endian. It is only read: a node of release 0.5 uses it until it knows the receiver's identity.

extension WireReader {
    mutating func version1() throws(CodecError) -> Message {
        var claims: [Claim] = []
        for _ in 0..<(try count(limit: WireLimits.claims, elementBytes: 13)) {
            let node = try node()
            let version = Version(generation: try integer(width: 5), sequence: try integer(width: 3))
            guard let state = NodeState(code: try integer(width: 1)) else { throw .badValue }
            claims.append(Claim(node: node, version: version, state: state))
        }
        return Message(try body(), claims: claims)
    }

    private mutating func body() throws(CodecError) -> Message.Body {
        let code = UInt8(try integer(width: 1))
        switch code {
        case 1: return .summary(Summary(hash: try integer(width: 8), nodes: UInt32(try integer(width: 4))))
        case 2: return .buckets(try buckets())
        case 3: return .digest(mask: try integer(width: 8), try entries())
        case 4: return .delta(try delta())
        case 5: return .announce(try entries())
        case 6: return .ping
        case 7: return .probe(try node())
        case 8: return .probeResult(try node(), reachable: try flag())
        case 9: return .ack
        default: throw .unknownKind(code)
        }
    }

    private mutating func delta() throws(CodecError) -> Delta {
        var delta = Delta(isAnnounced: try flag(), hasMore: try flag())
        for _ in 0..<(try count(limit: WireLimits.items, elementBytes: 22)) {
            let origin = try integer(width: 8)
            guard let kind = RecordKind(rawValue: UInt8(try integer(width: 1))) else { throw .badValue }
            let version = Version(generation: try integer(width: 5), sequence: try integer(width: 4))
            delta.items.append(DeltaItem(origin: origin, kind: kind, version: version, token: try token()))
        }
        delta.wants = try entries()
        return delta
    }

    private mutating func entries() throws(CodecError) -> [DigestEntry] {
        let count = try count(limit: WireLimits.entries, elementBytes: DigestEntry.byteCount)
        var entries: [DigestEntry] = []
        entries.reserveCapacity(count)
        for _ in 0..<count {
            entries.append(
                DigestEntry(
                    origin: try integer(width: 8), generation: try integer(width: 5), identity: try integer(width: 3),
                    catalog: try integer(width: 4), load: try integer(width: 4)))
        }
        return entries
    }
}
