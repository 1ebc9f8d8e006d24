import Base
import Dialects
import Transport
import Trust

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
    package init?(json: [UInt8], filled: FilledFields? = nil) {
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

extension RequestParameters {
    /// The parameters as JSON for a record.
    package var recordText: String { WireJSON.write(described, style: .compact) }

    private var described: WireValue {
        let described = WireValue.members(["sha256": .string(sha256), "settings": .dictionary(settings)])
        return defaults.isEmpty ? described : described.with("defaults", .list(defaults.map(WireValue.string)))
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
