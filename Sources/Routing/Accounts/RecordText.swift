import Base
import Dialects
import Gossip
import LocalModels
import Transport
import Trust

/// Builds the JSON that is signed for a request. It names no user, because it is meant to be shown to others.
///
/// Most of it is the same for many requests. That part is built and stored once, and the whole is assembled on demand.
public struct RecordText {
    /// The format version. Older versions ignore members that newer ones add.
    static let version = 1

    private let federation: String
    private let node: NodeID

    /// - Parameter node: this node.
    public init(federation: String, node: NodeID) {
        self.federation = federation
        self.node = node
    }

    /// All members but the request's id, time and tokens.
    public func sharedMembers(of labels: RequestLabels, _ run: RequestRun) -> String {
        var text = TextBuffer(capacity: 1024)
        text.member(#""federation":"#, federation)
        text.member(#","site":"#, node.site)
        text.member(#","node":"#, node.node)
        text.member(#","entry":"#, "\(labels.entry)")
        if let site = run.endpointSite { text.member(#","endpointSite":"#, site) }
        text.member(#","route":"#, labels.route.path.description)
        text.append(",")
        text.append(run.variant.recordText)
        text.append(#","parameters":"#)
        text.append(run.parameters?.recordText ?? "null")
        text.member(#","finish":"#, run.finish)
        text.member(#","outcome":"#, labels.localOutcome.rawValue)
        return text.text
    }

    /// The record, complete but for the time of the signature.
    ///
    /// - Parameter at: milliseconds since 1970.
    public static func whole(
        requestID: String, at: UInt64, sharedMembers: String, inputTokens: Int?, outputTokens: Int?
    ) -> String {
        let (input, output) = (inputTokens?.description ?? "null", outputTokens?.description ?? "null")
        return
            #"{"version":\#(version),"requestId":"\#(jsonEscaped(requestID))","at":"\#(Timestamp.text(milliseconds: at))","#
            + #"\#(sharedMembers),"tokens":{"input":\#(input),"output":\#(output)}}"#
    }
}

extension TextBuffer {
    fileprivate mutating func member(_ name: String, _ value: String?) {
        append(name)
        if let value { append(json: value) } else { append("null") }
    }
}

extension RequestLabels {
    /// The outcome of this node's part of the response. A part that another site continued counts as interrupted.
    fileprivate var localOutcome: RequestRecord.Outcome { outcome == .failed ? .answered : outcome }

    /// The nodes that produced the response or parts of it, in order.
    ///
    /// - Parameter me: this node, which is responsible for the endpoints that it uses directly.
    public func servingNodes(me: NodeID) -> [NodeID] {
        guard !wasContinued, (200..<300).contains(status), let server else { return [] }
        return earlierServers + [isDirect ? me : server]
    }
}

extension RequestParameters {
    /// The parameters as JSON for a record.
    var recordText: String { WireJSON.write(described, style: .compact) }

    private var described: WireValue {
        let described = WireValue.members(["sha256": .string(sha256), "settings": .dictionary(settings)])
        return defaults.isEmpty ? described : described.with("defaults", .list(defaults.map(WireValue.string)))
    }
}

/// The inputs of a response other than its prompt: a digest of all parameters, which anyone with the request can recompute, and the numeric and
/// Boolean settings in clear.
public struct RequestParameters: Sendable, Equatable {
    /// SHA-256 of the parameters as Python's `json.dumps(parameters, sort_keys=True, separators=(",", ":"))` writes them, in hexadecimal.
    public let sha256: String
    let settings: [WirePair]
    /// The fields that a group's defaults have added. They are among the settings, but not in the digest.
    let defaults: [String]

    /// Parameters that are disclosed in clear. Strings never are, because a user may have written anything there.
    static let disclosedParameters = [
        "seed", "temperature", "top_p", "top_k", "min_p", "max_tokens", "max_completion_tokens", "max_output_tokens",
        "min_tokens", "n", "best_of", "presence_penalty", "frequency_penalty", "repetition_penalty", "repeat_penalty",
        "logprobs", "top_logprobs", "dimensions",
    ]

    /// - Parameter json: a JSON object, as returned by `InferenceBody.parameters`. Anything else yields nil.
    init?(json: [UInt8], filled: FilledFields? = nil) {
        guard case .dictionary(let pairs)? = try? WireJSON.parse(json) else { return nil }
        defaults = filled?.paths ?? []
        let clients = filled?.removed(from: .dictionary(pairs)) ?? .dictionary(pairs)
        let text = WireJSON.write(clients.sorted, style: .compact)
        sha256 = Digest.hex(Digest.sha256(Array(text.utf8)))
        settings = Self.disclosedParameters.compactMap { name in
            WireValue.dictionary(pairs)[name].flatMap { $0.isSetting ? WirePair(name, $0) : nil }
        }
    }

    /// Extracts the parameters from a complete request body.
    ///
    /// - Returns: nil if the body is not a request or its parameters are too long for a record.
    public init?(body: UnsafeRawBufferPointer) {
        guard let scan = try? InferenceBody.scan(body, isScreened: false),
            let parameters = InferenceBody.parameters(body, prompt: scan.prompt)
        else { return nil }
        self.init(json: parameters)
    }
}

extension WireValue {
    /// The value with the members of all objects sorted by the code points of their names.
    fileprivate var sorted: WireValue {
        switch self {
        case .dictionary(let pairs):
            .dictionary(
                pairs.map { WirePair(key: $0.key, value: $0.value.sorted) }.sorted {
                    ($0.key.text ?? "").utf8.lexicographicallyPrecedes(($1.key.text ?? "").utf8)
                })
        case .list(let items): .list(items.map(\.sorted))
        default: self
        }
    }

    /// Whether the value is a Boolean or a number that a setting can have.
    fileprivate var isSetting: Bool {
        switch self {
        case .bool, .integer, .double: true
        // Seeds may be unsigned 64-bit integers.
        case .largeInteger(let digits): digits.utf8.count <= 20
        default: false
        }
    }
}
