import Base
import Transport

/// Removes `CacheEvidence` from a JSON response or a stream of events, in parts of any size. All other bytes pass unchanged.
struct CacheEvidenceFilter {
    /// A longer start of a member, with its white space, has no name of interest.
    private static let maxNameBytes = 256
    /// A larger `usage` is removed whole.
    private static let maxUsageBytes = 16_384

    /// What happens to the bytes of the current member.
    private enum Action {
        case copy
        /// They are held until the end of its name.
        case readName
        case drop
        /// They are held until the end of its value, which begins after this many of them.
        case readUsage(nameBytes: Int)
    }

    private let isEventStream: Bool
    private var action = Action.copy
    private var held: [UInt8] = []
    /// The number of open containers.
    private var depth = 0
    /// The depth of the object whose members are read: the response, or the one that an event of Messages or Responses wraps.
    private var readDepth = 0
    /// Whether a member of that object has been written.
    private var needsComma = false
    private var expectsWrappedResponse = false
    private var isInString = false
    private var isEscaped = false
    private var previous: UInt8 = 0

    init(isEventStream: Bool) { self.isEventStream = isEventStream }

    /// Whether it is outside of any object, so that a part with whole objects may go around it.
    var isIdle: Bool { depth == 0 }

    mutating func filter(_ part: UnsafeRawBufferPointer, into output: inout ByteBuffer) {
        for byte in part {
            if isEventStream, depth > 0, byte == 10 || byte == 13 {
                let isBlankLine = previous == 10 || previous == 13 && byte == 13
                if isBlankLine { abandonEvent(&output) }
            }
            previous = byte
            if isInString { readString(byte, &output) } else { readStructure(byte, &output) }
        }
    }

    /// Ends an event whose data is not JSON.
    private mutating func abandonEvent(_ output: inout ByteBuffer) {
        if case .readName = action { output.append(held) }
        switch action {
        case .drop, .readUsage: output.append(byte: previous)
        case .copy, .readName: break
        }
        self = CacheEvidenceFilter(isEventStream: true)
    }

    private mutating func readString(_ byte: UInt8, _ output: inout ByteBuffer) {
        pass(byte, &output)
        isInString = isEscaped || byte != UInt8(ascii: "\"")
        isEscaped = !isEscaped && byte == UInt8(ascii: "\\")
        if !isInString, case .readName = action { endName(&output) }
    }

    private mutating func readStructure(_ byte: UInt8, _ output: inout ByteBuffer) {
        switch byte {
        case UInt8(ascii: "{") where depth == 0 || depth == 1 && expectsWrappedResponse:
            output.append(byte: byte)
            depth += 1
            (readDepth, needsComma, expectsWrappedResponse, action) = (depth, false, false, .readName)
        case _ where depth == 0: output.append(byte: byte)
        case UInt8(ascii: ",") where depth == readDepth:
            endMember(&output)
            action = .readName
        case UInt8(ascii: "}") where depth == readDepth:
            endMember(&output)
            output.append(byte: byte)
            depth -= 1
            (readDepth, needsComma) = (depth, true)
        case UInt8(ascii: "{"), UInt8(ascii: "["):
            depth += 1
            pass(byte, &output)
        case UInt8(ascii: "}"), UInt8(ascii: "]"):
            depth = max(depth - 1, readDepth)
            pass(byte, &output)
        default:
            isInString = byte == UInt8(ascii: "\"")
            pass(byte, &output)
        }
    }

    private mutating func pass(_ byte: UInt8, _ output: inout ByteBuffer) {
        switch action {
        case .copy: output.append(byte: byte)
        case .drop: break
        case .readName:
            held.append(byte)
            if held.count > Self.maxNameBytes { writeHeld(&output) }
        case .readUsage:
            held.append(byte)
            if held.count > Self.maxUsageBytes { action = .drop }
        }
    }

    private mutating func endName(_ output: inout ByteBuffer) {
        let name = held.drop { $0 != UInt8(ascii: "\"") }.dropFirst().dropLast()
        if name.withUnsafeBytes(CacheEvidence.isMember) {
            action = .drop
        } else if name.elementsEqual("usage".utf8) {
            action = .readUsage(nameBytes: held.count)
        } else {
            let isWrapper = name.elementsEqual("message".utf8) || name.elementsEqual("response".utf8)
            expectsWrappedResponse = isEventStream && depth == 1 && isWrapper
            writeHeld(&output)
        }
    }

    private mutating func endMember(_ output: inout ByteBuffer) {
        switch action {
        case .copy, .drop: break
        case .readName: output.append(held)
        case .readUsage(let nameBytes):
            let value = held[nameBytes...].drop { $0 != UInt8(ascii: ":") }.dropFirst()
            guard let usage = try? WireJSON.parse(joiningLines(value)) else { break }
            if case let cleaned = Self.withoutEvidence(usage), cleaned != usage {
                held = Array(held[..<value.startIndex]) + cleaned.json
            }
            writeHeld(&output)
        }
        held.removeAll(keepingCapacity: true)
        (action, expectsWrappedResponse) = (.copy, false)
    }

    /// An event's data may go on in further lines.
    private func joiningLines(_ value: ArraySlice<UInt8>) -> [UInt8] {
        let field = "data:".utf8
        return value.split { $0 == 10 || $0 == 13 }.flatMap { $0.dropFirst($0.starts(with: field) ? field.count : 0) }
    }

    /// Writes the start of a member that stays.
    private mutating func writeHeld(_ output: inout ByteBuffer) {
        if needsComma { output.append(byte: UInt8(ascii: ",")) }
        output.append(held)
        held.removeAll(keepingCapacity: true)
        (action, needsComma) = (.copy, true)
    }

    private static func withoutEvidence(_ usage: WireValue) -> WireValue {
        var cleaned = withoutEvidentMembers(usage)
        // Anthropic's input count excludes cached tokens.
        let cached = ["cache_read_input_tokens", "cache_creation_input_tokens"].compactMap { usage[$0]?.integer }
        if !cached.isEmpty, let input = usage["input_tokens"]?.integer {
            cleaned = cleaned.with("input_tokens", .integer(Int64(cached.reduce(input, &+))))
        }
        // Clients of the Responses API require this count.
        if let details = cleaned["input_tokens_details"], details.isObject {
            cleaned = cleaned.with("input_tokens_details", details.with("cached_tokens", .integer(0)))
        }
        return cleaned
    }

    private static func withoutEvidentMembers(_ value: WireValue) -> WireValue {
        if let items = value.items { return .list(items.map(withoutEvidentMembers)) }
        guard let pairs = value.pairs else { return value }
        let kept = pairs.filter { !CacheEvidence.isUsageMember($0.name) }
        return .dictionary(kept.map { WirePair(key: $0.key, value: withoutEvidentMembers($0.value)) })
    }
}
