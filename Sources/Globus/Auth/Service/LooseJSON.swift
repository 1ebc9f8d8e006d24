/// A JSON value whose members may be missing or of another type than expected: what is not understood is nil.
indirect enum LooseJSON: Sendable, Equatable {
    case null
    case bool(Bool)
    case integer(Int64)
    case double(Double)
    case string(String)
    case list([LooseJSON])
    case dictionary([String: LooseJSON])

    /// How deep lists and objects may nest. Anybody can send a token, and it is parsed on the stack of an event loop.
    private static let depthLimit = 32

    static func parse(_ bytes: [UInt8]) -> LooseJSON? {
        var limits = WireLimits()
        limits.depth = depthLimit
        guard let value = try? WireJSON.parse(bytes, limits: limits) else { return nil }
        return LooseJSON(value)
    }

    private init(_ value: WireValue) {
        switch value {
        case .null, .bytes: self = .null
        case .bool(let found): self = .bool(found)
        case .integer(let found): self = .integer(found)
        case .largeInteger(let digits): self = .double(Double(digits) ?? 0)
        case .double(let found): self = .double(found)
        case .string(let found): self = .string(found)
        case .list(let items), .tuple(let items): self = .list(items.map { LooseJSON($0) })
        case .dictionary(let pairs):
            var members: [String: LooseJSON] = [:]
            for pair in pairs { members[pair.key.text ?? ""] = LooseJSON(pair.value) }
            self = .dictionary(members)
        }
    }

    subscript(_ key: String) -> LooseJSON? { object?[key] }

    var object: [String: LooseJSON]? { if case .dictionary(let found) = self { found } else { nil } }
    var items: [LooseJSON]? { if case .list(let found) = self { found } else { nil } }
    var text: String? { if case .string(let found) = self { found } else { nil } }
    var truth: Bool? { if case .bool(let found) = self { found } else { nil } }

    /// The largest number that is believed, in whatever unit; seconds since 1970 in the year 33658. What is computed with it cannot
    /// overflow.
    static let largestCount: UInt64 = 1_000_000_000_000

    /// A whole number that is not negative, also written as text or with a point; at most `largestCount`.
    var count: UInt64? {
        let found: UInt64? =
            switch self {
            case .integer(let found): UInt64(exactly: found)
            case .double(let found):
                found >= Double(Self.largestCount) ? Self.largestCount : UInt64(exactly: found.rounded(.down))
            case .string(let found): UInt64(found)
            default: nil
            }
        return found.map { min($0, Self.largestCount) }
    }

    /// Texts of a list, or one text alone.
    var texts: [String] { text.map { [$0] } ?? items?.compactMap(\.text) ?? [] }
}
