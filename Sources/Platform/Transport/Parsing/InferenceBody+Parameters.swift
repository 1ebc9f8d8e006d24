import Glibc

extension InferenceBody {
    /// Body members that are not generation parameters: they hold the prompt, identify the user or control delivery. `docs/use/provenance.md` lists
    /// them for anyone who recomputes a record's digest.
    public static let nonParameterKeys = Set(nonParameterNames.map { "\($0)" })

    private static let nonParameterNames: [StaticString] = [
        // The prompt, on any route.
        "messages", "prompt", "input", "system", "instructions", "suffix", "prediction", "tools", "functions", "tokens",
        "query", "queries", "documents", "text_1", "text_2", "image", "mask",
        // The user's identity and context.
        "user", "metadata", "safety_identifier", "prompt_cache_key", "previous_response_id", "conversation",
        // Fields recorded elsewhere, and delivery options.
        "model", "stream", "stream_options", "service_tier", "store", "background",
    ]

    /// The same keys, indexed by length.
    private static let nonParametersByLength = (0..<32).map { length in
        nonParameterNames.filter { $0.utf8CodeUnitCount == length }
    }

    /// Maximum total size of the parameters.
    static let maxParameterBytes = 65_536

    /// The body's generation parameters as a JSON object, with each member copied verbatim.
    ///
    /// - Parameter prompt: the prompt's range from `scan`; it is skipped without being read.
    /// - Returns: nil if the parameters are too large or the body is invalid.
    public static func parameters(_ body: UnsafeRawBufferPointer, prompt: Range<Int>?) -> [UInt8]? {

        guard let pointer = body.baseAddress?.assumingMemoryBound(to: UInt8.self) else { return nil }
        var walker = JSONWalker(pointer: pointer, at: 0, end: body.count)
        var found: [UInt8] = [0x7B]
        do throws(JSONSyntaxError) {
            var more = try walker.openTopLevelObject()
            while more {
                let key = try walker.key()
                let start = walker.at
                if let prompt, prompt.lowerBound == start, prompt.upperBound <= body.count {
                    walker.at = prompt.upperBound
                } else {
                    try walker.value(depth: 1)
                }
                if isParameter(walker, key, body) {
                    guard found.count + key.count + walker.at - start < maxParameterBytes else { return nil }
                    if found.count > 1 { found.append(0x2C) }
                    found.append(contentsOf: UnsafeRawBufferPointer(rebasing: body[(key.lowerBound - 1)...key.upperBound]))
                    found.append(0x3A)
                    found.append(contentsOf: UnsafeRawBufferPointer(rebasing: body[start..<walker.at]))
                }
                more = try walker.nextMember()
            }
        } catch { return nil }
        found.append(0x7D)
        return found
    }

    static func isParameter(_ walker: JSONWalker, _ key: Range<Int>, _ body: UnsafeRawBufferPointer) -> Bool {
        // A key with escapes must be decoded before it is compared.
        guard memchr(walker.pointer + key.lowerBound, 0x5C, key.count) == nil else {
            return !nonParameterKeys.contains(JSONScanner.text(body, in: key))
        }
        let first = walker.pointer[key.lowerBound]
        return key.count >= 32
            || !nonParametersByLength[key.count].contains { $0.utf8Start[0] == first && walker.isWord(key, $0) }
    }
}

extension InferenceBody.Field {
    /// Whether the field is a generation parameter.
    var isParameter: Bool { Self.parameters & 1 &<< UInt32(rawValue) != 0 }

    private static let parameters = allCases.reduce(UInt32(0)) { bits, field in
        InferenceBody.nonParameterKeys.contains("\(field.name)") ? bits : bits | 1 << UInt32(field.rawValue)
    }
}

/// The positions of a body's generation parameters, as a few runs of adjacent members, so that the body need not be scanned again.
public struct ParameterRanges: Sendable {
    /// Longer parameters may exceed `InferenceBody.maxParameterBytes`, which counts them without white space.
    private static let maxBytes = InferenceBody.maxParameterBytes / 2

    /// The start and end of each run.
    private var bounds = InlineArray<8, UInt32>(repeating: 0)
    /// The number of bounds in use, or -1 if the runs are not known.
    private var count: Int8 = 0

    /// For a body that was not scanned.
    public static var unknown: ParameterRanges {
        var ranges = ParameterRanges()
        ranges.count = -1
        return ranges
    }

    mutating func add(_ member: Range<Int>, extendsLast: Bool) {
        guard count >= 0, extendsLast || count < bounds.count, let end = UInt32(exactly: member.upperBound) else {
            count = -1
            return
        }
        if !extendsLast {
            bounds[Int(count)] = UInt32(member.lowerBound)
            count += 2
        }
        bounds[Int(count) - 1] = end
    }

    /// Appends the parameters as a JSON object.
    ///
    /// - Returns: false if they are too large or the body is invalid.
    public func append(from body: UnsafeRawBufferPointer, prompt: Range<Int>?, to json: inout ByteBuffer) -> Bool {
        var size = 0
        for index in stride(from: 0, to: Int(count), by: 2) { size += Int(bounds[index + 1] - bounds[index]) }
        guard count >= 0, size < Self.maxBytes else {
            guard let found = InferenceBody.parameters(body, prompt: prompt) else { return false }
            json.append(found)
            return true
        }
        json.append("{")
        for index in stride(from: 0, to: Int(count), by: 2) {
            if index > 0 { json.append(",") }
            json.append(UnsafeRawBufferPointer(rebasing: body[Int(bounds[index])..<Int(bounds[index + 1])]))
        }
        json.append("}")
        return true
    }
}
