import Base
import Dialects
import Selection
import Transport

/// An API route whose requests name a model to run.
public enum InferenceRoute: UInt8, CaseIterable, Sendable {
    case chat, completions, embeddings, responses, messages, countTokens
    case rerank, score, tokenize, detokenize
    case transcriptions, translations, speech, images, imageEdits, imageVariations
    case classify, pooling
    /// A request for one of the endpoints that a model lists.
    case tasks

    /// The path on inference servers and between nodes.
    public var path: StaticString {
        switch self {
        case .chat: "/v1/chat/completions"
        case .completions: "/v1/completions"
        case .embeddings: "/v1/embeddings"
        case .responses: "/v1/responses"
        case .messages: "/v1/messages"
        case .countTokens: "/v1/messages/count_tokens"
        case .rerank: "/v1/rerank"
        case .score: "/v1/score"
        case .tokenize: "/tokenize"
        case .detokenize: "/detokenize"
        case .transcriptions: "/v1/audio/transcriptions"
        case .translations: "/v1/audio/translations"
        case .speech: "/v1/audio/speech"
        case .images: "/v1/images/generations"
        case .imageEdits: "/v1/images/edits"
        case .imageVariations: "/v1/images/variations"
        case .classify: "/classify"
        case .pooling: "/pooling"
        case .tasks: "/v1/tasks"
        }
    }

    private static let names = allCases.map { "\($0)" }

    /// The name used in accounting, log lines and metrics.
    public var name: String { Self.names[Int(rawValue)] }

    /// The capability that a variant needs for this route.
    public var capability: Capabilities {
        switch self {
        case .chat, .responses, .messages, .countTokens: .chat
        case .completions: .completions
        case .embeddings: .embeddings
        case .rerank: .rerank
        case .score: .score
        case .tokenize, .detokenize: .tokenization
        case .transcriptions, .translations: .transcription
        case .speech: .speech
        case .images, .imageEdits, .imageVariations: .imageGeneration
        case .classify, .pooling: .pooling
        case .tasks: .tasks
        }
    }

    /// The format of the route's errors.
    public var dialect: Dialect {
        switch self {
        case .messages, .countTokens: .anthropic
        case .responses: .responses
        default: .openAI
        }
    }

    /// Whether the route is translated to chat completions when a server does not support it.
    package var isTranslated: Bool { translatable != nil }

    package var translatable: TranslatableRequest? {
        switch self {
        case .responses: .response
        case .messages: .message
        case .countTokens: .tokenCount
        default: nil
        }
    }

    /// Whether the body is a form (RFC 7578) with a file, rather than JSON.
    public var isForm: Bool {
        switch self {
        case .transcriptions, .translations, .imageEdits, .imageVariations: true
        default: false
        }
    }

    /// Whether the route only counts or converts tokens. Servers do that regardless of load, so it neither takes nor waits for a slot.
    public var countsOnly: Bool {
        switch self {
        case .countTokens, .tokenize, .detokenize: true
        default: false
        }
    }

    /// The routes that batches support.
    package static let forBatches: [Self] = [
        .chat, .completions, .embeddings, .responses, .rerank, .score, .messages, .tasks,
    ]

    /// Whether the route compares a query with each of a list of texts.
    public var pairsTexts: Bool { self == .rerank || self == .score }

    /// Whether it returns vectors, of which those of two models must never be mixed.
    public var makesVectors: Bool { self == .embeddings || self == .pooling }

    /// Whether responses on this route contain generated tokens.
    public var generatesText: Bool {
        switch self {
        case .chat, .completions, .responses, .messages: true
        default: false
        }
    }
}

/// A requirement on a request body apart from its model: at least one of several fields, each with its allowed JSON types.
public struct BodyRequirement: Sendable {
    public struct Field: Sendable {
        public let field: InferenceBody.Field
        public let kinds: [JSONKind]
    }

    /// Any one of these satisfies the requirement; the first is named in errors.
    public let fields: [Field]

    init(_ fields: (InferenceBody.Field, [JSONKind])...) {
        self.fields = fields.map { Field(field: $0.0, kinds: $0.1) }
    }
}

/// A requirement that a request body does not meet.
public struct UnmetRequirement: Error, Equatable {
    public let field: String
    public let message: String
    /// Whether the field is missing; otherwise it has the wrong type.
    public let isMissing: Bool
}

extension InferenceRoute {
    /// The fields that every server requires. They are checked at the entry node, because some servers respond with 500 without them and would be
    /// considered broken.
    public var demands: [BodyRequirement] { Self.requirementsByRoute[Int(rawValue)] }

    private static let requirementsByRoute = allCases.map(\.requiredFields)

    private var requiredFields: [BodyRequirement] {
        switch self {
        case .chat: [BodyRequirement((.messages, [.array]))]
        case .completions: [BodyRequirement((.prompt, [.string, .array, .object]), (.promptEmbeddings, [.string, .array]))]
        case .embeddings: [BodyRequirement((.input, [.string, .array]), (.messages, [.array]))]
        case .responses: [BodyRequirement((.input, [.string, .array]), (.prompt, [.object]))]
        case .speech: [BodyRequirement((.input, [.string]))]
        case .images: [BodyRequirement((.prompt, [.string]))]
        case .messages, .countTokens, .rerank, .score, .tokenize, .detokenize, .classify, .pooling, .tasks: []
        // Forms: validating their files is left to the server.
        case .transcriptions, .translations, .imageEdits, .imageVariations: []
        }
    }

    /// Checks a body against the route's requirements.
    public func check(_ body: InferenceBody) throws(UnmetRequirement) {
        if self == .tasks, body.endpoint == nil {
            throw UnmetRequirement(field: "endpoint", message: "\(path) needs the field `endpoint`", isMissing: true)
        }
        for requirement in demands {
            var isMet = false
            for entry in requirement.fields {
                guard let kind = body.kind(of: entry.field) else { continue }
                guard entry.kinds.contains(kind) else {
                    throw UnmetRequirement(
                        field: "\(entry.field.name)",
                        message:
                            "the field `\(entry.field.name)` must be \(entry.kinds.map(\.typeDescription).joined(separator: " or "))",
                        isMissing: false)
                }
                isMet = true
            }
            guard !isMet, let primary = requirement.fields.first else { continue }
            throw UnmetRequirement(
                field: "\(primary.field.name)", message: "\(path) needs the field `\(primary.field.name)`", isMissing: true)
        }
    }
}

extension JSONKind {
    fileprivate var typeDescription: String {
        switch self {
        case .object: "an object"
        case .array: "an array"
        case .string: "a string"
        case .number: "a number"
        case .bool: "true or false"
        case .null: "null"
        }
    }
}

extension InferenceRoute {
    /// Whether all images in a request come from tools. A model without image support gets a line of text in their place.
    public func hasToolImagesOnly(_ request: JSONSlice) -> Bool {
        func isImage(_ part: JSONSlice) -> Bool { ["image", "input_image"].contains(part["type"]?.value.text) }
        guard let turns = request[self == .responses ? "input" : "messages"], turns.isArray else { return true }
        return !turns.contains { turn in turn["content"].map { $0.isArray && $0.contains(where: isImage) } ?? false }
    }

    /// How long it takes to scan a body. One that may be translated also gets an outline.
    public func scanSize(bytes: Int) -> WorkSize { isTranslated ? .outlining(bytes) : .scanning(bytes) }

    /// Extracts from a body what routing needs.
    ///
    /// - Parameter contentTypes: The request's content types; a form must have exactly one.
    /// - Parameter isScreened: false for JSON that is scanned again before it is sent.
    /// - Throws: If the body is invalid for this route.
    public func scan(
        _ bytes: UnsafeRawBufferPointer, contentTypes: @autoclosure () -> [String], isScreened: Bool = true
    ) throws(JSONSyntaxError) -> InferenceBody {
        if self == .tasks { return try InferenceBody.scanTask(bytes) }
        guard isForm else { return try InferenceBody.scan(bytes, isScreened: isScreened) }
        let types = contentTypes()
        guard types.count == 1, let boundary = InferenceBody.boundary(of: types[0]) else {
            throw JSONSyntaxError(offset: 0, reason: "this route requires multipart/form-data with a boundary")
        }
        return try InferenceBody.scanForm(bytes, boundary: boundary)
    }
}
