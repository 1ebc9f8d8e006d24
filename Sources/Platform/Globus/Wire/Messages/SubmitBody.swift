import Base
import Trust

/// The body that submits tasks to one endpoint: `POST /v3/endpoints/{id}/submit`, laid out as the Python SDK
/// does. What is nil or empty is left out.
public struct SubmitBody: Sendable, Equatable {
    /// The payloads for one registered function.
    public struct Tasks: Sendable, Equatable {
        /// The function's id.
        public var function: String
        /// Packed arguments, one string per task; the response lists the tasks in the same order.
        public var payloads: [String]

        public init(function: String, payloads: [String]) {
            self.function = function
            self.payloads = payloads
        }
    }

    /// The serializers requested from a worker: JSON, and pickle for what JSON cannot represent.
    public static let defaultResultSerializers = [
        "globus_compute_sdk.serialize.JSONData", "globus_compute_sdk.serialize.DillDataBase64",
    ]

    /// One entry per function; the payloads of entries with the same function are concatenated.
    public var tasks: [Tasks]
    /// Whether results also go to a message queue. Set it only if the queue is consumed, or results pile up there.
    public var createsQueue = false
    /// A task group that the service created in an earlier response to the same client.
    public var taskGroup: String?
    /// JSON object: the template variables that choose a user endpoint. Any change of a value starts another process.
    public var endpointConfig: String?
    /// JSON object, for engines that run MPI.
    public var resourceSpecification: String?
    /// JSON object, for site templates that ask for it.
    public var userRuntime: String?
    public var resultSerializers: [String]

    public init(tasks: [Tasks], resultSerializers: [String] = SubmitBody.defaultResultSerializers) {
        self.tasks = tasks
        self.resultSerializers = resultSerializers
    }

    /// - Throws: `.malformed` or `.limitExceeded` if one of the objects given as text is not a JSON object.
    public func json() throws(WireError) -> String {
        var order: [String] = []
        var payloads: [String: [WireValue]] = [:]
        for entry in tasks {
            if payloads[entry.function] == nil { order.append(entry.function) }
            payloads[entry.function, default: []] += entry.payloads.map { .string($0) }
        }
        var fields = [
            WirePair("create_queue", .bool(createsQueue)),
            WirePair("tasks", .dictionary(order.map { WirePair($0, .list(payloads[$0] ?? [])) })),
        ]
        if let taskGroup { fields.append(WirePair("task_group_id", .string(taskGroup))) }
        try add(endpointConfig, as: "user_endpoint_config", to: &fields)
        try add(resourceSpecification, as: "resource_specification", to: &fields)
        try add(userRuntime, as: "user_runtime", to: &fields)
        if !resultSerializers.isEmpty {
            fields.append(WirePair("result_serializers", .list(resultSerializers.map { .string($0) })))
        }
        return WireJSON.write(.dictionary(fields), style: .python)
    }

    private func add(_ text: String?, as name: String, to fields: inout [WirePair]) throws(WireError) {
        guard let text else { return }
        let value = try WireJSON.parse(text)
        guard case .dictionary(let members) = value else { throw .malformed("`\(name)` is not a JSON object") }
        if !members.isEmpty { fields.append(WirePair(name, value)) }
    }
}

/// The payload of one task: its positional and its keyword arguments, each as JSONData (`11`), packed. In ASCII, so that bytes
/// and scalars count the same; byte for byte what the Python SDK writes.
public enum TaskArguments {
    /// - Parameter keywords: a dictionary.
    public static func encode(arguments: [WireValue], keywords: WireValue = .dictionary([])) -> String {
        PackedBuffers.pack([buffer(.list(arguments)), buffer(keywords)])
    }

    /// For a caller that has written the JSON array of the positional arguments already.
    public static func encode(rawArgumentsJSON: String) -> String {
        PackedBuffers.pack([SerializerIdentifier.json + rawArgumentsJSON, buffer(.dictionary([]))])
    }

    private static func buffer(_ value: WireValue) -> String {
        SerializerIdentifier.json + WireJSON.write(value, style: .python)
    }
}

/// The prefix of a serialized text, two characters and a newline, which identifies the serializer.
enum SerializerIdentifier {
    /// JSONData.
    static let json = "11\n"
    /// DillDataBase64: a pickle.
    static let pickle = "00\n"
    /// AllDataStrategies: packed buffers, of which the first readable one is used.
    static let all = "13\n"
    /// PureSourceTextInspect: `name:source`.
    static let pureSource = "st\n"
    /// DillCodeSource: the pickle of a pair of name and source.
    static let dillSource = "04\n"
}

/// Decodes a task's return value as the service delivers it.
public enum TaskResult {
    /// Decodes a serialized result: JSON (`11`), a pickle of plain data (`00`), or several encodings of the same value (`13`), of which the first
    /// readable one is used.
    /// - Throws: `.malformed`; `.unsupported` for other serializers and for objects; `.limitExceeded`.
    public static func decode(_ serialized: String, limits: ParseLimits = .default) throws(WireError) -> WireValue {
        guard serialized.utf8.count <= limits.bytes else {
            throw .limit("a result of \(serialized.utf8.count) bytes; at most \(limits.bytes) are read")
        }
        return try decode(Array(serialized.utf8), limits: limits, packings: 0)
    }

    private static func decode(_ bytes: [UInt8], limits: ParseLimits, packings: Int) throws(WireError) -> WireValue {
        let identifier = bytes.prefix(3)
        let body = Array(bytes.dropFirst(3))
        if identifier.elementsEqual(SerializerIdentifier.json.utf8) { return try WireJSON.parse(body, limits: limits) }
        if identifier.elementsEqual(SerializerIdentifier.pickle.utf8) { return try pickle(body, limits) }
        guard identifier.elementsEqual(SerializerIdentifier.all.utf8) else {
            throw .unsupported("a result of the unknown serializer `\(printable(bytes.prefix(2), limit: 80))`")
        }
        guard packings < limits.packings else { throw .limit("results packed deeper than \(limits.packings)") }
        var failure = WireError.malformed("a multi-serializer result is empty")
        for buffer in try PackedBuffers.unpack(body, limits: limits) {
            do throws(WireError) {
                return try decode(Array(buffer.utf8), limits: limits, packings: packings + 1)
            } catch {
                failure = error
            }
        }
        throw failure
    }

    /// Decodes a pickle from base64, wrapped in lines (RFC 2045, 76 columns) or on one line.
    private static func pickle(_ body: [UInt8], _ limits: ParseLimits) throws(WireError) -> WireValue {
        let text = String(decoding: body.filter { $0 != UInt8(ascii: "\n") && $0 != UInt8(ascii: "\r") }, as: UTF8.self)
        guard let bytes = Base64.decode(text) else { throw .malformed("a pickled result that is not base64") }
        return try PickleReader.read(bytes, limits: limits)
    }
}
