import Configuration

/// The request with which a user tries one ability of a model.
package struct FirstRequest: Sendable {
    /// What the request sends and gets.
    enum Form: Sendable {
        case json
        /// It sends `recording` in a form.
        case upload
        /// It gets sound, for `speechFile`.
        case sound
    }

    /// The capability, as the catalog names it, or `task` and an endpoint.
    package let ability: String
    package let path: String
    /// The body without `model`.
    private let fields: [Setting]
    /// The method of OpenAI's Python package, if it has one, and what to print of `answer`.
    private let method: String?
    private let shown: String
    let form: Form

    static let recording = "recording.wav"
    static let speechFile = "speech.wav"
    private static let question: SettingValue = "Name the capital of France."
    /// A sixth of a second, as WAV.
    private static let silence: SettingValue =
        "UklGRsQAAABXQVZFZm10IBAAAAABAAEA6AMAAOgDAAABAAgAZGF0YaAAAACAgICAgICAgICAgICAgICAgICAgICAgICAgICAgICAgICAgICAgICAgICAgICAgICAgICAgICAgICAgICAgICAgICAgICAgICAgICAgICAgICAgICAgICAgICAgICAgICAgICAgICAgICAgICAgICAgICAgICAgICAgICAgICAgICAgICAgICAgICAgICAgICAgICAgICAgICAgICAgICA"
    private static let redSquare: SettingValue =
        "data:image/png;base64,iVBORw0KGgoAAAANSUhEUgAAAEAAAABAAQMAAACQp+OdAAAAA1BMVEX/AAAZ4gk3AAAAD0lEQVR42mNgGAWjgHwAAAJAAAHgTR1EAAAAAElFTkSuQmCC"

    private init(
        _ ability: String, _ path: String, _ fields: KeyValuePairs<String, SettingValue>, method: String? = nil,
        shown: String = "answer", form: Form = .json
    ) {
        self.ability = ability
        self.path = path
        self.fields = fields.map { Setting($0, $1) }
        self.method = method
        self.shown = shown
        self.form = form
    }

    private static func chat(
        _ ability: String, _ fields: KeyValuePairs<String, SettingValue>, shown: String = "message.content"
    ) -> Self {
        Self(ability, "/v1/chat/completions", fields, method: "chat.completions.create", shown: "answer.choices[0].\(shown)")
    }

    private static func asking(_ content: SettingValue) -> SettingValue {
        .items([[Setting("role", "user"), Setting("content", content)]])
    }

    private static let citySchema: SettingValue = [
        "type": "object", "properties": ["city": ["type": "string"]], "required": .texts(["city"]),
    ]

    private static let all: [FirstRequest] = [
        chat("chat", ["messages": asking(question)]),
        Self(
            "embeddings", "/v1/embeddings", ["input": question], method: "embeddings.create",
            shown: "answer.data[0].embedding"),
        Self(
            "completions", "/v1/completions", ["prompt": question], method: "completions.create",
            shown: "answer.choices[0].text"),
        Self(
            "rerank", "/v1/rerank", ["query": question, "documents": .texts(["Paris is in France.", "Cats sleep a lot."])]),
        Self("score", "/v1/score", ["text_1": question, "text_2": "Paris is in France."]),
        Self(
            "transcription", "/v1/audio/transcriptions", [:], method: "audio.transcriptions.create", shown: "answer.text",
            form: .upload),
        Self(
            "speech", "/v1/audio/speech", ["input": question, "voice": "alloy", "response_format": "wav"],
            method: "audio.speech.create",
            form: .sound),
        Self(
            "imageGeneration", "/v1/images/generations", ["prompt": "A lighthouse at dawn"], method: "images.generate",
            shown: "answer.data[0]"),
        Self("pooling", "/pooling", ["input": question]),
        Self("tokenization", "/v1/tokenize", ["prompt": question, "content": question]),
        chat(
            "tools",
            [
                "messages": asking("What is the weather in Paris?"),
                "tools": .items([
                    [Setting("type", "function"), Setting("function", ["name": "get_weather", "parameters": citySchema])]
                ]),
            ], shown: "message"),
        chat(
            "structuredOutput",
            [
                "messages": asking(question),
                "response_format": ["type": "json_schema", "json_schema": ["name": "capital", "schema": citySchema]],
            ]),
        chat(
            "images",
            [
                "messages": asking(
                    .items([
                        [Setting("type", "text"), Setting("text", "What colour is this?")],
                        [Setting("type", "image_url"), Setting("image_url", ["url": redSquare])],
                    ]))
            ]),
        chat(
            "audio",
            [
                "messages": asking(
                    .items([
                        [Setting("type", "text"), Setting("text", "What do you hear?")],
                        [Setting("type", "input_audio"), Setting("input_audio", ["format": "wav", "data": silence])],
                    ]))
            ]),
        chat("reasoning", ["messages": asking("Is 391 a prime number?"), "reasoning_effort": "low"], shown: "message"),
        chat("logprobs", ["messages": asking(question), "logprobs": .boolean(true)], shown: "logprobs"),
    ]

    /// The requests for a model's capabilities, the most usual first. A model of which nothing is known is taken to chat.
    package static func all(for capabilities: [String], endpoints: [String] = []) -> [FirstRequest] {
        let tasks = endpoints.map { Self("task \($0)", "/v1/tasks", ["endpoint": .text($0)]) }
        let known = all.filter { capabilities.contains($0.ability) } + tasks
        return known.isEmpty ? [all[0]] : known
    }

    /// Whether it sends and gets JSON.
    package var isJSON: Bool { form == .json }
    var isChat: Bool { path == Self.all[0].path }

    package func body(model: String) -> SettingValue { .object([Setting("model", .text(model))] + fields) }

    /// The lines that follow those which define `client` and `model`.
    func python(node: String) -> String {
        guard let method else {
            let members = fields.map { "\(Quoting.json($0.key)): \($0.value.python)" }.joined(separator: ", ")
            return """
                body = {"model": model, \(members)}
                print(client.post(\(Quoting.json(node + path)), body=body, cast_to=object))

                """
        }
        let file = form == .upload ? ["file=open(\"\(Self.recording)\", \"rb\")"] : []
        let arguments = (["model=model"] + file + fields.map { "\($0.key)=\($0.value.python)" }).map { "    \($0),\n" }
            .joined()
        let end =
            form == .sound
            ? "answer.write_to_file(\"\(Self.speechFile)\")\nprint(\"Saved \(Self.speechFile)\")" : "print(\(shown))"
        return "answer = client.\(method)(\n\(arguments))\n\(end)\n"
    }

    /// What R shows of `answer`.
    var shownInR: String {
        switch form {
        case .sound: "writeBin(content(answer, \"raw\"), \"\(Self.speechFile)\")"
        case .json where ability == "chat": "cat(content(answer)$choices[[1]]$message$content, \"\\n\")"
        case .json, .upload: "str(content(answer))"
        }
    }
}

extension SettingValue {
    /// The value in Python.
    var python: String {
        switch self {
        case .boolean(let flag): flag ? "True" : "False"
        default: inline
        }
    }

    /// The value in R.
    var inR: String {
        func list(_ items: [String]) -> String { "list(\(items.joined(separator: ", ")))" }
        func name(_ key: String) -> String { key == "function" ? "`function`" : key }
        return switch self {
        case .text, .integer, .number: inline
        case .boolean(let flag): flag ? "TRUE" : "FALSE"
        case .texts(let texts): list(texts.map { Quoting.json($0) })
        case .object(let settings): list(settings.map { "\(name($0.key)) = \($0.value.inR)" })
        case .items(let items): list(items.map { SettingValue.object($0).inR })
        }
    }
}
