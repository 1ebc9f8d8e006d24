/// The positions of the fields in one streamed chat completion chunk. Ranges index the scanned bytes; nothing is decoded.
public struct ChatChunk: Sendable {
    /// Ranges of the complete JSON values.
    public fileprivate(set) var id: Range<Int>?
    public fileprivate(set) var created: Range<Int>?
    public fileprivate(set) var model: Range<Int>?
    /// Set if the server or an intermediate node reports an error in this event.
    public fileprivate(set) var error: Range<Int>?
    public fileprivate(set) var choices = 0
    /// The complete `delta` object.
    public fileprivate(set) var delta: Range<Int>?
    public fileprivate(set) var hasRole = false
    /// The new text, without quotes and with escapes undecoded; nil if absent or empty.
    public fileprivate(set) var content: Range<Int>?
    /// The `finish_reason` string.
    public fileprivate(set) var finishReason: Range<Int>?
    public fileprivate(set) var usage = Usage()
    /// Whether the chunk holds only one choice's text and its envelope: no tool calls, reasoning, log probabilities or the like.
    public fileprivate(set) var isPlain = true

    /// Ranges of the token counts.
    public struct Usage: Sendable {
        /// The whole object.
        public fileprivate(set) var range: Range<Int>?
        public fileprivate(set) var promptTokens: Range<Int>?
        public fileprivate(set) var completionTokens: Range<Int>?
        public fileprivate(set) var totalTokens: Range<Int>?
        public var isPresent: Bool { promptTokens != nil || completionTokens != nil || totalTokens != nil }
    }

    fileprivate init() {}

    /// - Throws: if the data is not a JSON object or a scanned field has the wrong type.
    public static func scan(_ data: UnsafeRawBufferPointer) throws(JSONSyntaxError) -> ChatChunk {
        var fields = ChunkFields(bytes: data)
        try JSONScanner.object(data, visitor: &fields)
        return fields.chunk
    }
}

/// Whether a key or value equals `text` byte for byte.
private func isText(_ bytes: UnsafeRawBufferPointer, _ range: Range<Int>, _ text: StaticString) -> Bool {
    range.count == text.utf8CodeUnitCount
        && bytes[range].elementsEqual(UnsafeRawBufferPointer(start: text.utf8Start, count: text.utf8CodeUnitCount))
}

private struct ChunkFields: JSONFieldVisitor {
    let bytes: UnsafeRawBufferPointer
    var chunk = ChatChunk()

    mutating func field(key: Range<Int>, value: Range<Int>, kind: JSONKind) throws(JSONSyntaxError) {
        if kind == .null { return }
        switch key.count {
        case 2: if isText(bytes, key, "id") { chunk.id = value }
        case 5:
            if isText(bytes, key, "model") { chunk.model = value }
            if isText(bytes, key, "error") { chunk.error = value }
            if isText(bytes, key, "usage"), kind == .object {
                var usage = UsageFields(bytes: bytes)
                try JSONScanner.object(bytes, in: value, visitor: &usage)
                chunk.usage = usage.usage
                chunk.usage.range = value
            }
        case 7:
            if isText(bytes, key, "created") { chunk.created = value }
            if isText(bytes, key, "choices"), kind == .array {
                var choice = ChoiceFields(bytes: bytes, chunk: chunk)
                try JSONScanner.array(bytes, in: value) { (range, kind) throws(JSONSyntaxError) in
                    choice.chunk.choices += 1
                    guard kind == .object, choice.chunk.choices == 1 else {
                        choice.chunk.isPlain = false
                        return
                    }
                    try JSONScanner.object(bytes, in: range, visitor: &choice)
                }
                chunk = choice.chunk
            }
        default: break
        }
    }
}

private struct ChoiceFields: JSONFieldVisitor {
    let bytes: UnsafeRawBufferPointer
    var chunk: ChatChunk

    mutating func field(key: Range<Int>, value: Range<Int>, kind: JSONKind) throws(JSONSyntaxError) {
        if kind == .null { return }
        if isText(bytes, key, "index") {
            if !isText(bytes, value, "0") { chunk.isPlain = false }
        } else if isText(bytes, key, "finish_reason"), kind == .string {
            chunk.finishReason = value
        } else if isText(bytes, key, "delta"), kind == .object {
            chunk.delta = value
            var delta = DeltaFields(bytes: bytes, chunk: chunk)
            try JSONScanner.object(bytes, in: value, visitor: &delta)
            chunk = delta.chunk
        } else if isText(bytes, key, "logprobs") || isText(bytes, key, "text") || isText(bytes, key, "message") {
            chunk.isPlain = false
        }
    }
}

private struct DeltaFields: JSONFieldVisitor {
    let bytes: UnsafeRawBufferPointer
    var chunk: ChatChunk

    mutating func field(key: Range<Int>, value: Range<Int>, kind: JSONKind) throws(JSONSyntaxError) {
        if kind == .null { return }
        if isText(bytes, key, "role") {
            chunk.hasRole = true
        } else if isText(bytes, key, "content"), kind == .string {
            chunk.content = value.count > 2 ? (value.lowerBound + 1)..<(value.upperBound - 1) : nil
        } else if !isText(bytes, value, "\"\""), !isText(bytes, value, "[]"), !isText(bytes, value, "{}") {
            chunk.isPlain = false
        }
    }
}

private struct UsageFields: JSONFieldVisitor {
    let bytes: UnsafeRawBufferPointer
    var usage = ChatChunk.Usage()

    mutating func field(key: Range<Int>, value: Range<Int>, kind: JSONKind) throws(JSONSyntaxError) {
        guard kind == .number else { return }
        if isText(bytes, key, "prompt_tokens") { usage.promptTokens = value }
        if isText(bytes, key, "completion_tokens") { usage.completionTokens = value }
        if isText(bytes, key, "total_tokens") { usage.totalTokens = value }
    }
}
