import APITypes
import LocalModels
import Selection
import Transport

extension InferenceRequest {
    @inline(never)
    var estimatedInputTokens: Int { route.pairsTexts ? max(receivedBytes.count / 4, 1) : needs.promptTokens }

    /// An estimate from the response so far, and never more than the request allowed.
    @inline(never)
    var estimatedOutputTokens: Int {
        let estimate = isStream ? inFlight.tap.textEvents : inFlight.tap.bytes / 4
        guard let outputLimit else { return estimate }
        let prompts = route == .completions ? promptRange.map { Self.textCount(receivedBytes, in: $0) } : nil
        return min(estimate, min(outputLimit, 1 << 32) * (prompts ?? 1))
    }

    /// The number of texts in the body's longest list, and at least 1.
    @inline(never)
    var longestList: Int {
        struct Lists: JSONFieldVisitor {
            let bytes: UnsafeRawBufferPointer
            var longest = 1
            mutating func field(key: Range<Int>, value: Range<Int>, kind: JSONKind) {
                longest = max(longest, InferenceRequest.textCount(bytes, in: value))
            }
        }
        var lists = Lists(bytes: receivedBytes)
        guard WorkSize.scanning(lists.bytes.count).fitsLoop else { return Self.mostTexts(in: lists.bytes.count) }
        try? JSONScanner.object(lists.bytes, visitor: &lists)
        return lists.longest
    }

    /// An upper bound for a list that takes too long to count.
    private static func mostTexts(in bytes: Int) -> Int { bytes / 3 }

    /// The number of texts in a JSON value. A list of numbers is the tokens of one text.
    private static func textCount(_ bytes: UnsafeRawBufferPointer, in value: Range<Int>) -> Int {
        guard bytes[value.lowerBound] == UInt8(ascii: "[") else { return 1 }
        guard WorkSize.scanning(value.count).fitsLoop else { return mostTexts(in: value.count) }
        var count = 0
        try? JSONScanner.array(bytes, in: value) { (_, kind) throws(JSONSyntaxError) in if kind != .number { count += 1 } }
        return max(count, 1)
    }
}
