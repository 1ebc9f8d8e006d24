import Glibc

/// The routing-relevant fields of an inference request (OpenAI chat, completions, embeddings, responses; Anthropic messages). They are found in
/// one pass; ranges index the body, and nothing is decoded.
///
/// The router and the server must see the same request. A scanned field may therefore appear only once, and not with escapes or in a different
/// case (`Model`), which some servers' JSON parsers treat as the same key.
public struct InferenceBody: Sendable {
    /// The model, inside the quotes, escapes undecoded (`JSONScanner.text` decodes them).
    public internal(set) var model: Range<Int>?
    /// Nil unless the body is a task that names one.
    public internal(set) var endpoint: EndpointMember?
    /// The whole value of `stream_options`, to splice `include_usage` in; nil where absent or null.
    public internal(set) var streamOptions: Range<Int>?
    public internal(set) var stream = false
    public internal(set) var includeUsage = false
    /// The range of the `include_usage` value in `stream_options`; nil if absent.
    public internal(set) var includeUsageValue: Range<Int>?
    /// The range of the `stream_options` value, if it is null.
    public internal(set) var nullStreamOptions: Range<Int>?
    /// The largest of `max_completion_tokens`, `max_tokens` and `max_output_tokens`.
    public internal(set) var maxTokens: Int?
    /// `n`: the number of completions requested.
    public internal(set) var choices = 1
    public internal(set) var hasTools = false
    public internal(set) var hasImages = false
    public internal(set) var hasAudio = false
    /// Whether a server could fetch something from the network for this request.
    public internal(set) var hasURLs = false
    /// Whether a message has a text in `reasoning` or `reasoning_content`.
    public internal(set) var hasThoughts = false
    /// `response_format`, `text.format` or `output_config.format` (Anthropic's) of a type that begins with `json_`.
    public internal(set) var wantsStructuredOutput = false
    public internal(set) var wantsLogprobs = false
    /// Whether `service_tier` is `flex`, so that the request may yield to others.
    public internal(set) var isFlexible = false
    public internal(set) var user: Range<Int>?
    public internal(set) var cacheFields = CacheFields()
    /// The whole value of `prompt`, `messages` or `input`, whichever comes last.
    public internal(set) var prompt: Range<Int>?
    /// The whole values of `tools`, and of `system` or `instructions`.
    public internal(set) var tools: Range<Int>?
    public internal(set) var instructions: Range<Int>?
    /// The offset where the first user message in `messages` or `input` ends; 0 if there is none.
    public internal(set) var firstTurnEnd = 0
    /// The offsets where the first addresses of linked pictures, sounds and videos end.
    public internal(set) var linkEnds: [Int] = []
    /// Where the generation parameters are.
    public internal(set) var parameters = ParameterRanges()
    /// The edits that cut the fields which no server gets (`ServerFields`), in order.
    public internal(set) var removals: [BodySplice] = []
    /// The JSON kind of each scanned field, three bits each; 0 if it is absent or null.
    var kinds: UInt128 = 0
    /// The length to which the server truncates the prompt (`truncate_prompt_tokens`). 0 means the context length (also `truncation`: `auto`);
    /// nil means no truncation.
    public internal(set) var truncatedPromptTokens: Int?
    /// A quarter of the size of `prompt`, `messages` or `input`, plus `system`, `instructions` and `tools`; at least 1. Escapes count at their
    /// decoded size, so `\u0416` counts as one letter. An embedded file (a `data:` URL or base64 `data`) counts as 1024 tokens regardless of
    /// size.
    public internal(set) var estimatedPromptTokens = 1

    /// The size at which an embedded file counts in the estimate.
    static let embeddedFileBytes = 4_096
    /// The longest name of a scanned field has 22 letters, each at most six bytes as an escape.
    fileprivate static var maxKeyBytes: Int { 22 * 6 }
    /// Upper bounds for `max_tokens` and for `n`, for which servers allocate memory up front.
    public static let maxTokenCount = 1_000_000_000
    public static let maxChoices = 1024

    init() {}

    /// The JSON kind of a field's value; nil if it is absent or null.
    public func kind(of field: Field) -> JSONKind? {
        let bits = UInt8(truncatingIfNeeded: kinds &>> (3 &* UInt128(field.rawValue))) & 7
        return bits == 0 ? nil : JSONKind(rawValue: bits &- 1)
    }
}

/// Where a body has the fields that steer a server's cache.
public struct CacheFields: Sendable {
    /// `prompt_cache_key`, inside its quotes.
    public var key: Range<Int>?
    /// The whole values of `cache_salt` and `cache_prompt`, even if they are null.
    public var salt: Range<Int>?
    public var reuse: Range<Int>?

    public init() {}
}

extension InferenceBody {
    public var promptCacheKey: Range<Int>? { cacheFields.key }

    /// The top-level fields that the scanner reads. Each may appear only once.
    public enum Field: UInt8, CaseIterable, Sendable {
        case model, stream, streamOptions, maxTokens, maxCompletionTokens, maxOutputTokens, choices, tools, functions
        case responseFormat, text, logprobs, user, promptCacheKey, prompt, promptEmbeddings, messages, input, serviceTier
        case outputConfig, truncatePromptTokens, truncation, cacheSalt, cachePrompt

        public var name: StaticString {
            switch self {
            case .model: "model"
            case .stream: "stream"
            case .streamOptions: "stream_options"
            case .maxTokens: "max_tokens"
            case .maxCompletionTokens: "max_completion_tokens"
            case .maxOutputTokens: "max_output_tokens"
            case .choices: "n"
            case .tools: "tools"
            case .functions: "functions"
            case .responseFormat: "response_format"
            case .text: "text"
            case .logprobs: "logprobs"
            case .user: "user"
            case .promptCacheKey: "prompt_cache_key"
            case .prompt: "prompt"
            case .promptEmbeddings: "prompt_embeds"
            case .messages: "messages"
            case .input: "input"
            case .serviceTier: "service_tier"
            case .outputConfig: "output_config"
            case .truncatePromptTokens: "truncate_prompt_tokens"
            case .truncation: "truncation"
            case .cacheSalt: "cache_salt"
            case .cachePrompt: "cache_prompt"
            }
        }
    }

    /// Validates a whole body and extracts what routing needs.
    ///
    /// - Parameter isScreened: false for a body that is not about to be sent, to which `ServerFields` then does not apply.
    /// - Throws: if the body is not a JSON object, or a scanned field is duplicated, obfuscated or of the wrong type. `null` counts as absent.
    ///   Also if `ServerFields` refuses a field.
    public static func scan(_ bytes: UnsafeRawBufferPointer, isScreened: Bool = true) throws(JSONSyntaxError)
        -> InferenceBody
    {
        try scan(bytes, recorder: nil, isScreened: isScreened)
    }

    static func scan(
        _ bytes: UnsafeRawBufferPointer, recorder: UnsafeMutablePointer<OutlineRecorder>?, isScreened: Bool = true
    )
        throws(JSONSyntaxError) -> InferenceBody
    {
        guard bytes.count > 0, let pointer = bytes.baseAddress?.assumingMemoryBound(to: UInt8.self) else {
            throw JSONSyntaxError(offset: 0, reason: "the body is empty; expected a JSON object")
        }
        var body = InferenceBody()
        var walker = JSONWalker(pointer: pointer, at: 0, end: bytes.count, recorder: recorder)
        var seen: UInt32 = 0
        var promptBytes = 0
        var followsParameter = false
        var more = try walker.openTopLevelObject()
        while more {
            let key = try walker.key()
            let start = walker.at
            let kind = walker.kind
            let field = try recognise(walker, key, seen)
            let escapeBytes = walker.escapeBytes
            walker.watching = field == .messages || field == .input
            try walker.value(depth: 1)
            walker.watching = false
            if isPrompt(field, walker, key) {
                promptBytes &+= walker.at &- start &- (walker.escapeBytes &- escapeBytes)
                if field == nil { body.instructions = start..<walker.at }
            }
            let isParameter = field?.isParameter ?? isParameter(walker, key, bytes)
            if isParameter { body.parameters.add(key.lowerBound &- 1..<walker.at, extendsLast: followsParameter) }
            followsParameter = isParameter
            if let field {
                seen |= 1 &<< UInt32(field.rawValue)
                if kind != .null { body.kinds |= UInt128(kind.rawValue &+ 1) &<< (3 &* UInt128(field.rawValue)) }
                let value = start..<walker.at
                switch field {
                case .messages, .input, .prompt:
                    body.prompt = value
                    body.firstTurnEnd = walker.userMessageEnd
                    if walker.sawLink { body.linkEnds = walker.linkEnds(in: value) }
                    walker.sawUser = false
                    walker.userMessageEnd = 0
                    if walker.mayNameMedia, isScreened, field != .prompt {
                        try body.screenMedia(in: value, walker, field: "\(field.name)")
                    }
                case .cacheSalt: body.cacheFields.salt = value
                case .cachePrompt: body.cacheFields.reuse = value
                case .streamOptions where kind == .null: body.nullStreamOptions = value
                default: if kind != .null { try body.record(field, kind, value, walker, bytes) }
                }
            } else if try isSpelledUnusually(walker, key) || ServerFields.mayHaveRule(walker, key), isScreened {
                try body.applyRule(toMember: key, start..<walker.at, walker)
            }
            more = try walker.nextMember()
        }
        try walker.finish()
        body.hasImages = walker.sawImage
        body.hasAudio = walker.sawAudio
        body.hasThoughts = walker.sawThought
        promptBytes = promptBytes &- walker.embeddedBytes &+ walker.embeddedFiles &* embeddedFileBytes
        body.estimatedPromptTokens = max(1, promptBytes / 4)
        return body
    }

    /// Whether the field's value is part of the model's input.
    @inline(__always)
    private static func isPrompt(_ field: Field?, _ walker: JSONWalker, _ key: Range<Int>) -> Bool {
        switch field {
        case .messages, .input, .prompt, .tools, .functions: true
        case nil: walker.isWord(key, "system") || walker.isWord(key, "instructions")
        default: false
        }
    }

    @inline(__always)
    private static func recognise(
        _ walker: JSONWalker, _ key: Range<Int>, _ seen: UInt32
    ) throws(JSONSyntaxError) -> Field? {
        guard let field = named(walker, key) else { return nil }
        if seen & (1 &<< UInt32(field.rawValue)) != 0 {
            throw JSONSyntaxError(
                offset: key.lowerBound, reason: "the field `\(field.name)` appears twice", field: "\(field.name)")
        }
        return field
    }

    @inline(__always)
    private static func named(_ walker: JSONWalker, _ key: Range<Int>) -> Field? {
        switch key.count {
        case 1: return walker.isWord(key, "n") ? .choices : nil
        case 4: return walker.isWord(key, "user") ? .user : walker.isWord(key, "text") ? .text : nil
        case 5:
            if walker.isWord(key, "model") { return .model }
            return walker.isWord(key, "input") ? .input : walker.isWord(key, "tools") ? .tools : nil
        case 6: return walker.isWord(key, "stream") ? .stream : walker.isWord(key, "prompt") ? .prompt : nil
        case 8: return walker.isWord(key, "messages") ? .messages : walker.isWord(key, "logprobs") ? .logprobs : nil
        case 9: return walker.isWord(key, "functions") ? .functions : nil
        case 10:
            if walker.isWord(key, "max_tokens") { return .maxTokens }
            return walker.isWord(key, "truncation") ? .truncation : walker.isWord(key, "cache_salt") ? .cacheSalt : nil
        case 12:
            if walker.isWord(key, "cache_prompt") { return .cachePrompt }
            return walker.isWord(key, "service_tier") ? .serviceTier : nil
        case 13:
            if walker.isWord(key, "prompt_embeds") { return .promptEmbeddings }
            return walker.isWord(key, "output_config") ? .outputConfig : nil
        case 14: return walker.isWord(key, "stream_options") ? .streamOptions : nil
        case 15: return walker.isWord(key, "response_format") ? .responseFormat : nil
        case 16: return walker.isWord(key, "prompt_cache_key") ? .promptCacheKey : nil
        case 17: return walker.isWord(key, "max_output_tokens") ? .maxOutputTokens : nil
        case 21: return walker.isWord(key, "max_completion_tokens") ? .maxCompletionTokens : nil
        case 22: return walker.isWord(key, "truncate_prompt_tokens") ? .truncatePromptTokens : nil
        default: return nil
        }
    }

    /// Whether unescaping or case folding may change an unknown key.
    ///
    /// - Throws: if it would then match a scanned field.
    @inline(__always)
    private static func isSpelledUnusually(_ walker: JSONWalker, _ key: Range<Int>) throws(JSONSyntaxError) -> Bool {
        var suspicious = false
        for at in key {
            let byte = walker.pointer[at]
            if byte == 0x5C || byte &- 65 < 26 || byte >= 0x80 { suspicious = true; break }
        }
        if suspicious { try rejectObfuscatedKey(walker, key) }
        return suspicious
    }

    private static func rejectObfuscatedKey(_ walker: JSONWalker, _ key: Range<Int>) throws(JSONSyntaxError) {
        guard key.count <= maxKeyBytes else { return }
        let folded = walker.foldedText(of: key)
        for field in Field.allCases where folded == "\(field.name)" {
            throw JSONSyntaxError(
                offset: key.lowerBound,
                reason: "a key that could be read as the field `\(field.name)` but is spelled differently",
                field: "\(field.name)"
            )
        }
    }

    /// Records the value of a scanned field. The value is valid JSON and not null.
    mutating func record(
        _ field: Field, _ kind: JSONKind, _ value: Range<Int>, _ walker: JSONWalker, _ bytes: UnsafeRawBufferPointer
    ) throws(JSONSyntaxError) {
        let first = walker.pointer[value.lowerBound]
        let inside = kind == .string ? (value.lowerBound &+ 1)..<(value.upperBound &- 1) : value
        switch field {
        case .model:
            guard kind == .string else { throw typeError(field, value, "a string") }
            model = inside
        case .stream:
            guard kind == .bool else { throw typeError(field, value, "true or false") }
            stream = first == 0x74
        case .streamOptions:
            guard kind == .object else { throw typeError(field, value, "an object") }
            streamOptions = value
            var options = StreamOptions(walker: walker)
            try JSONScanner.object(bytes, in: value, visitor: &options)
            includeUsage = options.includeUsage
            includeUsageValue = options.includeUsageValue
        case .maxTokens, .maxCompletionTokens, .maxOutputTokens:
            // llama.cpp uses -1 for no limit.
            if walker.isWord(value, "-1") { return }
            // Allow 0: some servers use it to warm their cache without generating.
            maxTokens = max(maxTokens ?? 0, try count(field, kind, value, walker, minimum: 0))
        case .choices: choices = try count(field, kind, value, walker, maximum: Self.maxChoices)
        case .tools, .functions:
            var after = walker
            after.at = value.lowerBound &+ 1
            after.skipSpace()
            if kind == .array, walker.pointer[after.at] != 0x5D {
                hasTools = true
                tools = value
            }
        case .responseFormat, .text, .outputConfig:
            guard kind == .object else { return }
            var format = Format(walker: walker, bytes: bytes, isNested: field != .responseFormat)
            try JSONScanner.object(bytes, in: value, visitor: &format)
            wantsStructuredOutput = wantsStructuredOutput || format.isStructured
        case .logprobs: wantsLogprobs = kind == .number || first == 0x74
        case .user: if kind == .string { user = inside }
        case .serviceTier: if kind == .string { isFlexible = walker.isWord(inside, "flex") }
        case .truncatePromptTokens:
            // Servers interpret -1 as the full context length.
            truncatedPromptTokens = walker.isWord(value, "-1") ? 0 : try count(field, kind, value, walker, minimum: 0)
        case .truncation: if kind == .string, walker.isWord(inside, "auto") { truncatedPromptTokens = 0 }
        case .promptCacheKey: if kind == .string { cacheFields.key = inside }
        case .prompt, .promptEmbeddings, .messages, .input, .cacheSalt, .cachePrompt: break
        }
    }

    private func typeError(_ field: Field, _ value: Range<Int>, _ expected: String) -> JSONSyntaxError {
        JSONSyntaxError(
            offset: value.lowerBound, reason: "the field `\(field.name)` must be \(expected)", field: "\(field.name)")
    }

    private func count(
        _ field: Field, _ kind: JSONKind, _ value: Range<Int>, _ walker: JSONWalker, minimum: Int = 1,
        maximum: Int = maxTokenCount
    ) throws(JSONSyntaxError) -> Int {
        var number = 0
        var isFraction = false
        var isNumber = kind == .number && value.count <= 18
        // Eighteen digits fit into an Int.
        if kind == .number, value.count <= 18 {
            for at in value {
                let byte = walker.pointer[at]
                if byte == 0x2E { isFraction = true; continue }
                // Accept 1.0 as an integer, because some languages serialize integers that way.
                guard ByteClass.isDigit(byte), !isFraction || byte == 48 else {
                    isNumber = false
                    break
                }
                if !isFraction { number = number &* 10 &+ Int(byte &- 48) }
            }
        }
        guard isNumber, number >= minimum, number <= maximum else {
            throw typeError(field, value, "a whole number from \(minimum) to \(maximum)")
        }
        return number
    }
}

/// Reads `stream_options`.
private struct StreamOptions: JSONFieldVisitor {
    let walker: JSONWalker
    var includeUsage = false
    var includeUsageValue: Range<Int>?

    mutating func field(key: Range<Int>, value: Range<Int>, kind: JSONKind) throws(JSONSyntaxError) {
        guard walker.isWord(key, "include_usage") else { return try rejectObfuscated(key) }
        guard includeUsageValue == nil else {
            throw JSONSyntaxError(
                offset: key.lowerBound, reason: "the field `stream_options.include_usage` appears twice",
                field: "stream_options")
        }
        includeUsageValue = value
        guard kind == .bool || kind == .null else {
            throw JSONSyntaxError(
                offset: value.lowerBound, reason: "the field `stream_options.include_usage` must be true or false",
                field: "stream_options")
        }
        includeUsage = walker.pointer[value.lowerBound] == 0x74
    }

    /// At the server, such a key would override the `include_usage` that the node adds, and the stream would not report its tokens.
    @inline(never)
    private func rejectObfuscated(_ key: Range<Int>) throws(JSONSyntaxError) {
        guard key.count <= InferenceBody.maxKeyBytes, walker.foldedText(of: key) == "include_usage" else { return }
        throw JSONSyntaxError(
            offset: key.lowerBound,
            reason: "a key that could be read as the field `stream_options.include_usage` but is spelled differently",
            field: "stream_options")
    }
}

/// Reads `response_format`, or the `format` inside `text` or `output_config`.
private struct Format: JSONFieldVisitor {
    let walker: JSONWalker
    let bytes: UnsafeRawBufferPointer
    /// Whether the format is nested in a `format` member.
    let isNested: Bool
    var isStructured = false

    mutating func field(key: Range<Int>, value: Range<Int>, kind: JSONKind) throws(JSONSyntaxError) {
        if isNested {
            guard kind == .object, walker.isWord(key, "format") else { return }
            var inner = Format(walker: walker, bytes: bytes, isNested: false)
            try JSONScanner.object(bytes, in: value, visitor: &inner)
            isStructured = isStructured || inner.isStructured
        } else if kind == .string, walker.isWord(key, "type"), value.count > 7 {
            isStructured = isStructured || walker.isWord(value.lowerBound..<(value.lowerBound + 6), "\"json_")
        }
    }
}

extension JSONWalker {
    /// A key as the most lenient server reads it: unescaped, and in lower case.
    func foldedText(of key: Range<Int>) -> String {
        let text = JSONScanner.text(UnsafeRawBufferPointer(start: pointer, count: end), in: key)
        return String(
            text.unicodeScalars.map { scalar -> Character in
                switch scalar.value {
                case 65...90: Character(Unicode.Scalar(UInt8(scalar.value | 0x20)))
                case 0x17F: "s"  // the long s and the Kelvin sign, which Go's encoding/json folds into these letters
                case 0x212A: "k"
                default: Character(scalar)
                }
            })
    }

    /// Inspects a string inside `messages` or `input` for images, thoughts and embedded files.
    ///
    /// - Parameter escapeBytes: how many bytes longer the string's escapes are than their decoded form.
    mutating func watch(_ key: Range<Int>, _ value: Range<Int>, escapeBytes: Int) {
        if key.count == 4, isWord(key, "role") {
            if isWord(value, "user") { sawUser = true }
        } else if key.count == 4, isWord(key, "type") {
            if isWord(value, "image_url") || isWord(value, "input_image") || isWord(value, "image") { sawImage = true }
            if isWord(value, "input_audio") || isWord(value, "audio_url") { sawAudio = true }
        } else if key.count == 9, isWord(key, "image_url") {
            sawImage = true  // servers also accept it without a type
        } else if isWord(key, "reasoning") || isWord(key, "reasoning_content") {
            sawThought = true
        }
        if ServerFields.mayBeAddress(self, key: key, value: value) || isWord(key, "uuid") { mayNameMedia = true }
        if isLinkKey(key), isWord(value.prefix(4), "http") { sawLink = true }
        // A file's base64 is far longer than the tokens it becomes.
        guard value.count > InferenceBody.embeddedFileBytes else { return }
        if isDataURL(value) || isWord(key, "data") || isWord(key, "file_data") {
            embeddedBytes &+= value.count &- escapeBytes
            embeddedFiles &+= 1
        }
    }

    @inline(__always)
    private func isLinkKey(_ key: Range<Int>) -> Bool {
        key.count == 3 ? isWord(key, "url") : key.count == 9 && isWord(key.suffix(4), "_url")
    }

    private static let maxLinks = 64

    /// Finds the ends of the addresses in a value that has been validated. Few prompts have any, so this is a pass of its own.
    @inline(never)
    fileprivate func linkEnds(in value: Range<Int>) -> [Int] {
        var ends: [Int] = []
        var cursor = JSONWalker(pointer: pointer, at: value.lowerBound, end: value.upperBound)
        var key = 0..<0
        while ends.count < Self.maxLinks, let quote = memchr(pointer + cursor.at, 0x22, cursor.end - cursor.at) {
            cursor.at = UnsafeRawPointer(quote) - UnsafeRawPointer(pointer)
            guard let string = try? cursor.string() else { break }
            if isLinkKey(key), isWord(string.prefix(4), "http") { ends.append(string.upperBound) }
            key = string
        }
        return ends
    }

    /// Whether a string is a base64 data URL (RFC 2397), not just text that starts with `data:`.
    private func isDataURL(_ value: Range<Int>) -> Bool {
        let start = value.lowerBound
        guard isWord(start..<(start &+ 5), "data:"), let found = memchr(pointer + start, 0x2C, 128) else { return false }
        let comma = UnsafeRawPointer(found) - UnsafeRawPointer(pointer)
        return comma &- start >= 12 && isWord((comma &- 7)..<comma, ";base64")
    }
}
