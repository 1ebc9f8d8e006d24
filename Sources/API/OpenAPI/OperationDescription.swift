import APITypes
import LocalModels
import Transport

/// Describes one method of a route for `/openapi.json`. Paths, roles and errors come from the route table.
package struct OperationDescription: Sendable {
    /// The heading that the operation is listed under.
    package enum Group: String, Sendable, CaseIterable {
        case inference = "Inference"
        case models = "Models"
        case keys = "API keys"
        case storedData = "Stored data"
        case first = "FIRST"
        case policy = "Policy"
        case node = "This node"
        case mesh = "The mesh"
        case operators = "For operators"
        case federation = "Federation"
        case page = "The users' page"
        case login = "Login page"
        case callbacks = "Callbacks of Globus Compute functions"
    }

    /// A query parameter or a request header.
    package struct Parameter: Sendable {
        package var name: String
        package var text: String
        var schema = Schema.text
        package var isRequired = false
        var isHeader = false

        package init(
            name: String, text: String, schema: Schema = Schema.text, isRequired: Bool = false, isHeader: Bool = false
        ) {
            self.name = name
            self.text = text
            self.schema = schema
            self.isRequired = isRequired
            self.isHeader = isHeader
        }
    }

    package struct Body: Sendable {
        package var type = "application/json"
        var schema: Schema
        /// JSON.
        var example: String?

        package init(type: String = "application/json", schema: Schema, example: String? = nil) {
            self.type = type
            self.schema = schema
            self.example = example
        }
    }

    package struct Response: Sendable {
        package var status = 200
        package var type = "application/json"
        var schema: Schema?

        package init(status: Int = 200, type: String = "application/json", schema: Schema? = nil) {
            self.status = status
            self.type = type
            self.schema = schema
        }
    }

    var group: Group
    /// One line, without a full stop.
    var summary: String
    /// A longer description, in CommonMark.
    package var text: String?
    package var parameters: [Parameter] = []
    package var body: Body?

    package var responses: [Response]

    package init(
        _ group: Group, _ summary: String, text: String? = nil, query: [Parameter] = [],
        body: Body? = nil, response: Schema, status: Int = 200
    ) {
        self.init(
            group, summary, text: text, query: query, body: body,
            responses: [Response(status: status, schema: response)])
    }

    package init(
        _ group: Group, _ summary: String, text: String? = nil, query: [Parameter] = [],
        body: Body? = nil, responses: [Response]
    ) {
        self.group = group
        self.summary = summary
        self.text = text
        parameters = query
        self.body = body
        self.responses = responses
    }
}

extension [OperationDescription.Parameter] {
    /// The model and the data classes to evaluate.
    package static let policy: Self = [
        .init(name: "model", text: "the model, by id or alias", isRequired: true),
        .init(name: "data_class", text: "a data label; repeatable"),
    ]

    /// Parameters that describe a hypothetical user.
    package static func described(by name: String, isRequired: Bool) -> Self {
        [
            .init(
                name: name, text: "a user name, or `static:NAME` for a static token", isRequired: isRequired),
            .init(name: "domain", text: "the domain of the user's identity provider"),
            .init(name: "identityProvider", text: "the identity provider's UUID"),
            .init(name: "group", text: "the UUID of one of the user's groups; repeatable"),
            .init(name: "policy", text: "an authentication policy that the user meets; repeatable"),
        ]
    }

    private static let requirements = {
        let one = "(revision=[^,;]+|dtype=[^,;]+|variant=(any|[0-9a-f]{12}))"
        return "^\(one)([,;] *\(one))*$"
    }()

    /// The request headers of inference routes.
    package static let inference: Self = [
        .init(name: "Mesh-Site", text: "sites where it may run, separated by commas", isHeader: true),
        .init(
            name: "Mesh-Require",
            text:
                "`revision=…`, `dtype=…`, `variant=ID` or `variant=any`, separated by commas or semicolons: which variant of the model",
            schema: .pattern(requirements), isHeader: true),
        .init(name: "Mesh-Data-Class", text: "labels of its data, which can only narrow where it may run", isHeader: true),
        .init(
            name: "Mesh-Deadline", text: "seconds from receipt after which the request is abandoned",
            schema: .amount(0.001...86_400),
            isHeader: true),
        .init(
            name: "Mesh-Resume", text: "resume an interrupted stream at another site", schema: .word(["continue"]),
            isHeader: true),
        .init(
            name: "Idempotency-Key",
            text: "the same for a request and its retries: it runs only once, provided that they reach the same node",
            isHeader: true),
        .init(name: "OpenAI-Project", text: "the project to charge the request to", isHeader: true),
        .init(name: "X-Request-Id", text: "your own request id; returned as `X-Client-Request-Id`", isHeader: true),
    ]
}

extension InferenceRoute {
    /// The route's entry in `/openapi.json`. It covers only what this node requires; the rest is between client and server.
    package var description: OperationDescription {
        var operation = OperationDescription(
            .inference, summary,
            body: .init(
                type: isForm ? "multipart/form-data" : "application/json", schema: isForm ? Self.form : schema,
                example: example),
            responses: responses)
        operation.parameters = .inference
        return operation
    }

    private var summary: String {
        switch self {
        case .chat: "Chat completions (OpenAI)"
        case .completions: "Text completions (OpenAI)"
        case .embeddings: "Embeddings (OpenAI)"
        case .responses: "Responses (OpenAI)"
        case .messages: "Messages (Anthropic)"
        case .countTokens: "Count the tokens of a message (Anthropic)"
        case .rerank: "Rank documents by relevance to a query"
        case .score: "Score text similarity"
        case .tokenize: "Tokenize text"
        case .detokenize: "Convert tokens to text"
        case .transcriptions: "Speech to text (OpenAI)"
        case .translations: "Speech to English text (OpenAI)"
        case .speech: "Text to speech (OpenAI)"
        case .images: "Generate images (OpenAI)"
        case .imageEdits: "Edit images (OpenAI)"
        case .imageVariations: "Variations of an image (OpenAI)"
        case .classify: "Classify texts (vLLM)"
        case .pooling: "Run a pooling model, for example to get one vector per token (vLLM)"
        case .tasks: "Send a task to one of a model's own paths, for example to segment an image (FIRST)"
        }
    }

    /// An example request body.
    private var example: String? {
        let rest: String? =
            switch self {
            case .chat, .countTokens: #""messages":[{"role":"user","content":"Hello."}]"#
            case .messages: #""max_tokens":64,"messages":[{"role":"user","content":"Hello."}]"#
            case .completions: #""prompt":"Once upon a time","max_tokens":16"#
            case .embeddings, .responses, .speech, .classify, .pooling: #""input":"Hello.""#
            case .rerank: #""query":"Where is it warm?","documents":["Norway","Kenya"]"#
            case .score: #""text_1":"warm","text_2":["cold","hot"]"#
            case .tokenize: #""prompt":"Hello.""#
            case .detokenize: #""tokens":[9707,13]"#
            case .tasks: #""endpoint":"segment""#
            case .images: #""prompt":"a lighthouse at night""#
            case .transcriptions, .translations, .imageEdits, .imageVariations: nil
            }
        return rest.map { #"{"model":"llama-8b",\#($0)}"# }
    }

    private var responses: [OperationDescription.Response] {
        switch self {
        case .chat, .completions, .responses, .messages:
            [.init(schema: [:]), .init(type: "text/event-stream")]
        case .speech: [.init(type: "audio/*")]
        case .transcriptions, .translations: [.init(schema: .anything), .init(type: "text/plain", schema: .text)]
        case .tasks: [.init(schema: .anything), .init(type: "*/*")]
        default: [.init(schema: .anything)]
        }
    }

    private static let form: Schema = ["model": .name, "stream": .optional(.boolean), "file": .optional(.text)]

    /// The fields that this node reads or requires.
    private var schema: Schema {
        if self == .tasks { return ["model": .name, "endpoint": .name] }
        let count = Schema.optional(.maybe(.count(1...InferenceBody.maxTokenCount)))
        var fields: [(String, Schema)] = [
            ("model", .name), ("stream", .optional(.maybe(.boolean))),
            ("stream_options", .optional(.maybe(["include_usage": .optional(.maybe(.boolean))]))),
            ("max_tokens", count), ("max_completion_tokens", count), ("max_output_tokens", count),
            ("n", .optional(.maybe(.count(1...InferenceBody.maxChoices)))),
        ]
        var choices: [Schema] = []
        for demand in demands {
            let requestedFields = demand.fields.map { ("\($0.field.name)", Schema.either($0.kinds.map(\.schema))) }
            if requestedFields.count == 1 {
                fields += requestedFields
            } else {
                fields += requestedFields.map { ($0.0, .optional(.maybe($0.1))) }
                choices.append(.either(requestedFields.map { .object([$0]) }))
            }
        }
        return choices.isEmpty ? .object(fields) : .all([.object(fields)] + choices)
    }
}

extension JSONKind {
    fileprivate var schema: Schema {
        switch self {
        case .object: [:]
        case .array: [.anything]
        case .string: .text
        case .number: .number
        case .bool: .boolean
        case .null: .null
        }
    }
}
