import Base
import Routing
import Transport

/// What FIRST itself reads of a request's body, and refuses with 422 where it is wrong. All else is the inference server's matter.
struct FirstControl {
    struct Fault: Equatable {
        var field: String
        var message: String
        var type: String
    }

    /// Taken by FIRST for what its own parts tell each other.
    static let reserved: Set<String> = [
        "api_port", "cache_salt", "openai_endpoint", "stream_task_id", "stream_task_token", "streaming_server_host",
        "streaming_server_port", "streaming_server_protocol",
    ]
    /// Names longer than any that is looked for, each of its characters an escape, are passed over.
    private static let nameBytes = 6 * 25

    private(set) var taken: [String] = []
    private(set) var faults: [Fault] = []
    private(set) var model = ""
    private(set) var isStream = false

    /// - Throws: it is no JSON object.
    init(_ body: UnsafeRawBufferPointer, _ route: InferenceRoute) throws(JSONSyntaxError) {
        var members = Members(body: body)
        try JSONScanner.object(body, visitor: &members)
        taken = members.found.keys.filter(Self.reserved.contains).sorted()
        readModel(members)
        readStream(members, route)
        switch route {
        case .chat, .messages, .countTokens: try readList("messages", members, mayBeText: false, ofObjects: true)
        case .completions: try readList("prompt", members, mayBeText: true, ofObjects: false)
        case .embeddings: try readList("input", members, mayBeText: true, ofObjects: false)
        case .responses: try readList("input", members, mayBeText: true, ofObjects: true)
        default: break
        }
    }

    private struct Members: JSONFieldVisitor {
        let body: UnsafeRawBufferPointer
        var found: [String: (value: Range<Int>, kind: JSONKind)] = [:]

        mutating func field(key: Range<Int>, value: Range<Int>, kind: JSONKind) throws(JSONSyntaxError) {
            guard key.count <= nameBytes else { return }
            let name = JSONScanner.text(body, in: key)
            guard reserved.contains(name) || ["model", "stream", "messages", "prompt", "input"].contains(name) else {
                return
            }
            found[name] = (value, kind)
        }
    }

    private mutating func fault(_ field: String, _ message: String, _ type: String) {
        faults.append(Fault(field: field, message: message, type: type))
    }

    private mutating func readModel(_ members: Members) {
        guard let model = members.found["model"] else { return fault("model", "Field required", "missing") }
        guard model.kind == .string else { return fault("model", "Input should be a valid string", "string_type") }
        self.model = JSONScanner.text(members.body, in: model.value.lowerBound + 1..<model.value.upperBound - 1)
        if self.model.isEmpty { fault("model", "String should have at least 1 character", "string_too_short") }
    }

    private mutating func readStream(_ members: Members, _ route: InferenceRoute) {
        guard let stream = members.found["stream"], stream.kind != .null else { return }
        guard stream.kind == .bool else { return fault("stream", "Input should be a valid boolean", "bool_type") }
        isStream = members.body[stream.value.lowerBound] == UInt8(ascii: "t")
        if isStream, route == .embeddings { fault("stream", "Input should be False", "literal_error") }
    }

    private mutating func readList(
        _ name: String, _ members: Members, mayBeText: Bool, ofObjects: Bool
    ) throws(JSONSyntaxError) {
        guard let list = members.found[name] else { return fault(name, "Field required", "missing") }
        if mayBeText, list.kind == .string { return }
        guard list.kind == .array else {
            return fault(name, "Input should be a valid \(mayBeText ? "string or " : "")list", "list_type")
        }
        guard ofObjects else { return }
        var index = 0
        var wrong: Int?
        try JSONScanner.array(members.body, in: list.value) { (_, kind) throws(JSONSyntaxError) in
            if kind != .object, wrong == nil { wrong = index }
            index += 1
        }
        if let wrong { fault("\(name).\(wrong)", "Input should be a valid dictionary", "dict_type") }
    }

    /// What the client is told; nil: nothing is wrong.
    var refusal: APIError? {
        if !taken.isEmpty {
            var error = APIError(422, code: "invalid_request", "FIRST-reserved request fields are not accepted.")
            error.info = JSONWriter.object { $0.field("fields", taken) }
            return error
        }
        return faults.isEmpty ? nil : APIError(faults)
    }
}

extension APIError {
    /// What FIRST says of a body with such faults.
    init(_ faults: [FirstControl.Fault]) {
        self.init(422, code: "invalid_request", "Invalid FIRST control fields.")
        self.info = JSONWriter.object {
            $0.key("errors")
            $0.array { list in
                for fault in faults {
                    list.object {
                        $0.field("field", fault.field)
                        $0.field("message", fault.message)
                        $0.field("type", fault.type)
                    }
                }
            }
        }
    }
}
