import API
import APITypes
import Base
import Dialects
import Globus
import LocalModels
import OperatingSystem
import Transport

/// A cluster and a framework as a URL names them: `/resource_server/sophia/vllm/…`.
struct FirstPlace: Equatable {
    var cluster: String
    var framework: String
}

/// A parsed path under `/resource_server/`.
enum FirstPath: Equatable {
    case health, status, whoami, endpoints
    case jobs(cluster: String)
    case models(cluster: String)
    /// Without a cluster, the request is routed across the mesh, like `/v1/…`.
    case inference(InferenceRoute, FirstPlace?)
    case allModels
    /// An unknown route below a cluster's `/v1/`.
    case unsupported(String, FirstPlace)
    case newBatch(FirstPlace)
    case batches
    case batch(String)
    case batchResult(String)
    case cancelBatch(String)

    static let prefix = "/resource_server/"

    /// Returns nil for an unknown path. One trailing slash is ignored.
    init?(_ path: String) {
        guard path.hasPrefix(Self.prefix) else { return nil }
        var parts = path.dropFirst(Self.prefix.count).split(separator: "/", omittingEmptySubsequences: false).map(
            String.init)
        if parts.count > 1, parts.last == "" { parts.removeLast() }
        guard !parts.contains("") else { return nil }
        switch (parts.count, parts[0], parts.dropFirst().first) {
        case (1, "health", _): self = .health
        case (1, "status", _): self = .status
        case (1, "whoami", _): self = .whoami
        case (1, "list-endpoints", _): self = .endpoints
        case (2, "v1", "batches"): self = .batches
        case (3, "v1", "batches"): self = .batch(parts[2])
        case (4, "v1", "batches") where parts[3] == "result": self = .batchResult(parts[2])
        case (4, "v1", "batches") where parts[3] == "cancel": self = .cancelBatch(parts[2])
        case (2, "v1", "models"): self = .allModels
        case (2..., "v1", _):
            guard let route = Self.route(parts.dropFirst()) else { return nil }
            self = .inference(route, nil)
        case (2, let cluster, "jobs"): self = .jobs(cluster: cluster)
        case (2, let cluster, "models"): self = .models(cluster: cluster)
        case (4..., let cluster, let framework?) where parts[2] == "v1":
            let place = FirstPlace(cluster: cluster, framework: framework)
            if parts.count == 4, parts[3] == "batches" {
                self = .newBatch(place)
            } else if let route = Self.route(parts.dropFirst(3)) {
                self = .inference(route, place)
            } else {
                self = .unsupported(parts.dropFirst(3).joined(separator: "/"), place)
            }
        default: return nil
        }
    }

    private static func route(_ parts: ArraySlice<String>) -> InferenceRoute? {
        let path = "/v1/" + parts.joined(separator: "/")
        return InferenceRoute.allCases.first { $0.path.description == path && $0 != .tasks }
    }

    var method: HTTPMethod {
        switch self {
        case .inference, .unsupported, .newBatch, .cancelBatch: .post
        default: .get
        }
    }

    var isPublic: Bool { self == .health || self == .status }
}

/// The body fields that FIRST itself validates, with a 422 on error. The rest is left to the inference server.
struct FirstControlFields {
    struct Fault: Equatable {
        var field: String
        var message: String
        var type: String
    }

    /// Longer keys are skipped: they cannot match any field of interest, even if fully escaped.
    private static let maxNameBytes = 6 * 25

    private(set) var reservedFields: [String] = []
    private(set) var faults: [Fault] = []
    private(set) var model = ""
    private(set) var isStream = false

    /// - Throws: if the body is not a JSON object.
    init(_ body: UnsafeRawBufferPointer, _ route: InferenceRoute) throws(JSONSyntaxError) {
        var members = Members(body: body)
        try JSONScanner.object(body, visitor: &members)
        reservedFields = members.found.keys.filter(FIRSTPayload.reservedNames.contains).sorted()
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
            guard key.count <= maxNameBytes else { return }
            let name = JSONScanner.text(body, in: key)
            guard
                FIRSTPayload.reservedNames.contains(name)
                    || ["model", "stream", "messages", "prompt", "input"].contains(name)
            else {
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
        var invalidIndex: Int?
        try JSONScanner.array(members.body, in: list.value) { (_, kind) throws(JSONSyntaxError) in
            if kind != .object, invalidIndex == nil { invalidIndex = index }
            index += 1
        }
        if let invalidIndex { fault("\(name).\(invalidIndex)", "Input should be a valid dictionary", "dict_type") }
    }

    /// The error for the client; nil if the fields are valid.
    var refusal: APIError? {
        if !reservedFields.isEmpty {
            var error = APIError(422, code: "invalid_request", "FIRST-reserved request fields are not accepted.")
            error.info = JSONWriter.object { $0.field("fields", reservedFields) }
            return error
        }
        return faults.isEmpty ? nil : APIError(faults)
    }
}

extension APIError {
    /// FIRST's error for a body with these faults.
    init(_ faults: [FirstControlFields.Fault]) {
        self.init(422, code: "invalid_request", "Invalid FIRST control fields.")
        self.info = JSONWriter.object {
            $0.objects("errors", faults) { item, fault in
                item.field("field", fault.field)
                item.field("message", fault.message)
                item.field("type", fault.type)
            }
        }
    }
}

/// Appends the two members that FIRST adds to a response: its duration, and tokens per second including the prompt.
final class FirstTimingRewriter: ResponseRewriter {
    /// Returns the seconds since the request arrived.
    private let seconds: () -> Double

    init(seconds: @escaping () -> Double) { self.seconds = seconds }

    func workingMemory(for input: UnsafeRawBufferPointer) -> Int { input.count }

    func rewrite(events: UnsafeRawBufferPointer, into output: inout [UInt8]) { output.append(contentsOf: events) }

    func rewrite(body: [UInt8], status: Int) -> [UInt8] {
        guard status == 200, let tokens = body.withUnsafeBytes({ BodyVisitor.tokens(in: $0) }),
            let end = body.lastIndex(of: UInt8(ascii: "}"))
        else { return body }
        let seconds = max(seconds(), 1e-6)
        var times = JSONWriter()
        times.field("response_time", seconds)
        times.field("throughput_tokens_per_second", Double(tokens) / seconds)
        return body.withUnsafeBytes { [BodySplice(at: end, ",\(times.text)")].applied(in: $0) }
    }

    private struct BodyVisitor: JSONFieldVisitor {
        let body: UnsafeRawBufferPointer
        var isEmpty = true
        var isTimed = false
        var tokens = 0

        /// The total token count. Returns nil if nothing should be added: the body is not an object, or a FIRST gateway behind the site has
        /// already added the members.
        static func tokens(in body: UnsafeRawBufferPointer) -> Int? {
            var visitor = BodyVisitor(body: body)
            guard (try? JSONScanner.object(body, visitor: &visitor)) != nil, !visitor.isEmpty, !visitor.isTimed else {
                return nil
            }
            return visitor.tokens
        }

        mutating func field(key: Range<Int>, value: Range<Int>, kind: JSONKind) throws(JSONSyntaxError) {
            isEmpty = false
            switch JSONScanner.text(body, in: key) {
            case "response_time", "throughput_tokens_per_second": isTimed = true
            case "usage" where kind == .object:
                var usage = UsageVisitor(body: body)
                try JSONScanner.object(body, in: value, visitor: &usage)
                tokens = usage.total ?? usage.sum
            default: break
            }
        }
    }

    private struct UsageVisitor: JSONFieldVisitor {
        let body: UnsafeRawBufferPointer
        var total: Int?
        /// Input plus output tokens, because Anthropic's API reports no total.
        var sum = 0

        mutating func field(key: Range<Int>, value: Range<Int>, kind: JSONKind) throws(JSONSyntaxError) {
            guard kind == .number, let count = Int(JSONScanner.text(body, in: value)), (0...1 << 40).contains(count) else {
                return
            }
            switch JSONScanner.text(body, in: key) {
            case "total_tokens": total = count
            case "input_tokens", "output_tokens": sum += count
            default: break
            }
        }
    }
}

extension APIError {
    /// The error with FIRST's code, if there is one, and FIRST's status for denied access; scripts rely on both. Where several of this node's
    /// codes map to one of FIRST's, `info` holds the original.
    var mappedForFirst: APIError {
        let (status, code) = (self.status, self.code)
        var error = self
        switch (status, code) {
        case (401, "missing_token"): break
        case (401, _), (403, _):
            error.status = 401
            error.code = "unauthorized"
        case (404, "model_not_found"), (404, "site_not_allowed"): error.code = "endpoint_not_found"
        case (429, _): error.code = "too_many_requests"
        case (504, "deadline_exceeded"): error.code = "request_timeout"
        case (502, _), (503, "model_not_running"), (503, "mesh_overloaded"), (503, "authentication_unavailable"), (504, _):
            error.code = "internal_endpoint_error"
        default: break
        }
        if status >= 429, error.code != code {
            error.info = JSONWriter.object {
                $0.field("reason", code)
                if self.includesETA { $0.field("eta_seconds", self.etaSeconds) }
            }
        }
        return error
    }
}
