import Base
import Transport

/// A parsed request. It holds no references into the body.
struct InferenceRequest {
    enum Kind { case chat, completion, embedding }

    /// Maximum tokens in one response, summed over all choices.
    static let maxTokens = 1_000_000
    static let maxChoices = 128
    static let maxInputs = 2048
    static let defaultTokens = 32
    static let vocabularySize = 200_000

    let kind: Kind
    var model = ""
    var streams = false
    var includesUsage = false
    /// Whether each event of a stream has the usage so far.
    var includesRunningUsage = false
    /// A mistake that vLLM finds only in its engine, after a stream's status has been sent.
    var lateRefusal: Refusal?
    /// Tokens in the prompt, or in all inputs together, estimated at about four bytes each.
    var promptTokens = 0
    var promptHash: UInt64 = 0
    /// Tokens to generate for each choice.
    var tokens = 0
    var choices = 1
    /// Whether the text ends naturally rather than at the client's token limit.
    var stops = false
    /// The part of the response that was already generated, for a continuation.
    var position = SyntheticText.Position()
    var inputHashes: [UInt64] = []
    var dimensions = Embedding.defaultDimensions
    var wantsBase64 = false
    /// The allowed values of each member, if the answer is to be a table's row. Any text is allowed where there are none.
    var rowMembers: [(name: String, choices: [WireValue])] = []

    /// - Throws: 400 or 404 in vLLM's format.
    init(_ kind: Kind, _ body: UnsafeRawBufferPointer, settings: SimulatedServerSettings) throws(Refusal) {
        self.kind = kind
        let scan: InferenceBody
        var fields = PromptFields(body: body, prompt: kind.promptField)
        do throws(JSONSyntaxError) {
            scan = try InferenceBody.scan(body)
            try JSONScanner.object(body, visitor: &fields)
        } catch {
            throw .badRequest("Invalid JSON at byte \(error.offset): \(error.reason)")
        }
        guard let named = scan.model, !named.isEmpty else {
            throw .badRequest("Field required: model", parameter: "model")
        }
        let model = JSONScanner.text(body, in: named)
        guard model == settings.model else { throw .wrongModel(model) }
        guard let prompt = fields.promptRange else {
            throw .badRequest("Field required: \(kind.promptField)", parameter: "\(kind.promptField)")
        }
        self.model = model
        rowMembers = fields.rowMembers
        streams = scan.stream && kind != .embedding
        includesUsage = scan.includeUsage
        includesRunningUsage = includesUsage && fields.wantsRunningUsage
        lateRefusal = fields.unknownToken.map { token in
            .badRequest(
                "token_id(s) [\(token)] in logit_bias contain out-of-vocab token ids. Vocabulary size: \(Self.vocabularySize)",
                parameter: "logit_bias")
        }
        let bytes = UnsafeRawBufferPointer(rebasing: body[prompt])
        promptTokens = scan.estimatedPromptTokens
        promptHash = Hash.of(bytes)
        if kind == .embedding {
            try readInputs(bytes, isArray: fields.promptIsArray, fields, settings)
        } else {
            guard kind == .completion || fields.promptIsArray else {
                throw .badRequest("messages: a list of messages is required", parameter: "messages")
            }
            try readLengths(scan, settings)
        }
    }

    private mutating func readLengths(_ scan: InferenceBody, _ settings: SimulatedServerSettings) throws(Refusal) {
        choices = scan.choices
        guard (1...Self.maxChoices).contains(choices) else {
            throw .badRequest("n must be between 1 and \(Self.maxChoices), got \(choices).", parameter: "n")
        }
        if let requested = scan.maxTokens, requested < 1 {
            throw .badRequest("max_tokens must be at least 1, got \(requested).", parameter: "max_tokens")
        }
        let remaining = settings.contextTokens - promptTokens
        guard remaining >= scan.maxTokens ?? 1 else {
            throw .tooLong(
                context: settings.contextTokens, prompt: promptTokens, completion: scan.maxTokens,
                field: "\(kind.promptField)")
        }
        tokens = scan.maxTokens ?? min(Self.defaultTokens, remaining)
        stops = scan.maxTokens == nil && tokens == Self.defaultTokens
        guard tokens <= Self.maxTokens / choices else {
            throw .badRequest("This simulated server writes at most \(Self.maxTokens) tokens in one answer.")
        }
    }

    private mutating func readInputs(
        _ bytes: UnsafeRawBufferPointer, isArray: Bool, _ fields: PromptFields, _ settings: SimulatedServerSettings
    ) throws(Refusal) {
        wantsBase64 = fields.wantsBase64
        dimensions = fields.dimensions ?? Embedding.defaultDimensions
        guard Embedding.dimensionRange.contains(dimensions) else {
            let allowed = Embedding.dimensionRange
            throw .badRequest(
                "dimensions must be between \(allowed.lowerBound) and \(allowed.upperBound), got \(dimensions).",
                parameter: "dimensions")
        }
        let elements = isArray ? JSONText.elements(bytes, limit: Self.maxInputs + 1) : [0..<bytes.count]
        guard !elements.isEmpty else { throw .badRequest("input must not be empty", parameter: "input") }
        // A list of numbers is a single, already tokenized input.
        let isTokens =
            isArray && bytes[elements[0].lowerBound] != UInt8(ascii: "\"")
            && bytes[elements[0].lowerBound] != UInt8(ascii: "[")
        let inputs = isTokens ? [0..<bytes.count] : elements
        guard inputs.count <= Self.maxInputs else {
            throw .badRequest("input has more than \(Self.maxInputs) elements", parameter: "input")
        }
        promptTokens = 0
        for input in inputs {
            let text = JSONText.withoutQuotes(UnsafeRawBufferPointer(rebasing: bytes[input]))
            let count = max(1, (text.count + 3) / 4)
            guard count <= settings.contextTokens else {
                throw .tooLong(context: settings.contextTokens, prompt: count, completion: nil, field: "input")
            }
            promptTokens += count
            inputHashes.append(Hash.of(text))
        }
    }
}

extension InferenceRequest.Kind {
    /// The field that holds the prompt.
    var promptField: StaticString {
        switch self {
        case .chat: "messages"
        case .completion: "prompt"
        case .embedding: "input"
        }
    }
}

/// Extracts the fields that the general body scan does not report.
private struct PromptFields: JSONFieldVisitor {
    let body: UnsafeRawBufferPointer
    let prompt: StaticString
    var promptRange: Range<Int>?
    var promptIsArray = false
    var dimensions: Int?
    var wantsBase64 = false
    var wantsRunningUsage = false
    /// A token of `logit_bias` that is not in the vocabulary.
    var unknownToken: Int?
    var rowMembers: [(name: String, choices: [WireValue])] = []

    mutating func field(key: Range<Int>, value: Range<Int>, kind: JSONKind) throws(JSONSyntaxError) {
        let name = JSONText.withoutQuotes(UnsafeRawBufferPointer(rebasing: body[key]))
        let text = JSONText.withoutQuotes(UnsafeRawBufferPointer(rebasing: body[value]))
        if name.elementsEqual(UnsafeRawBufferPointer(start: prompt.utf8Start, count: prompt.utf8CodeUnitCount)) {
            guard kind == .string || kind == .array else { return }
            promptRange = value
            promptIsArray = kind == .array
        } else if name.elementsEqual("dimensions".utf8), kind == .number {
            dimensions = Int(String(decoding: text, as: UTF8.self)) ?? -1
        } else if name.elementsEqual("encoding_format".utf8), kind == .string {
            wantsBase64 = text.elementsEqual("base64".utf8)
        } else if name.elementsEqual("stream_options".utf8), kind == .object {
            wantsRunningUsage = try Members.of(text)["continuous_usage_stats"] == "true"
        } else if name.elementsEqual("response_format".utf8), kind == .object {
            guard let format = (try? WireJSON.parse(Array(text)))?["json_schema"], format["name"]?.text == "row" else {
                return
            }
            rowMembers = (format["schema"]?["properties"]?.pairs ?? []).map { ($0.name, $0.value["enum"]?.items ?? []) }
        } else if name.elementsEqual("logit_bias".utf8), kind == .object {
            unknownToken = try Members.of(text).keys.compactMap { Int($0) }.filter { $0 >= InferenceRequest.vocabularySize }
                .min()
        }
    }
}

/// The members of a JSON object, each value as its JSON text.
private struct Members: JSONFieldVisitor {
    let object: UnsafeRawBufferPointer
    var values: [String: String] = [:]

    static func of(_ object: UnsafeRawBufferPointer) throws(JSONSyntaxError) -> [String: String] {
        var members = Members(object: object)
        try JSONScanner.object(object, visitor: &members)
        return members.values
    }

    mutating func field(key: Range<Int>, value: Range<Int>, kind: JSONKind) {
        let name = JSONText.withoutQuotes(UnsafeRawBufferPointer(rebasing: object[key]))
        values[String(decoding: name, as: UTF8.self)] = String(decoding: object[value], as: UTF8.self)
    }
}
