import Base
import Transport
import Trust

/// What shaped an answer beside its prompt: a digest of all parameters, which whoever has the request can compute again, and those that
/// are numbers or truth values as they are.
public struct RequestParameters: Sendable, Equatable {
    /// SHA-256 of the parameters as Python's `json.dumps(parameters, sort_keys=True, separators=(",", ":"))` writes them, in hexadecimal.
    public let sha256: String
    let settings: [WirePair]

    /// Parameters that are told as they are. Texts never are: a user may have written anything there.
    static let told = [
        "seed", "temperature", "top_p", "top_k", "min_p", "max_tokens", "max_completion_tokens", "max_output_tokens",
        "min_tokens", "n", "best_of", "presence_penalty", "frequency_penalty", "repetition_penalty", "repeat_penalty",
        "logprobs", "top_logprobs", "dimensions",
    ]

    /// - Parameter json: an object, as `InferenceBody.parameters` gives it; nil where it is none.
    init?(json: [UInt8]) {
        guard case .dictionary(let pairs)? = try? WireJSON.parse(json) else { return nil }
        let text = WireJSON.write(WireValue.dictionary(pairs).sorted, style: .compact)
        sha256 = Digest.hex(Digest.sha256(Array(text.utf8)))
        settings = Self.told.compactMap { name in
            WireValue.dictionary(pairs)[name].flatMap { $0.isSetting ? WirePair(name, $0) : nil }
        }
    }

    /// Those of a request's whole body.
    ///
    /// - Returns: nil where it is no request, or where its parameters are too long for a record.
    public init?(body: UnsafeRawBufferPointer) {
        guard let scan = try? InferenceBody.scan(body),
            let parameters = InferenceBody.parameters(body, prompt: scan.prompt)
        else { return nil }
        self.init(json: parameters)
    }
}

extension WireValue {
    /// With the members of all objects in the order of their names' code points.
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

    /// A number that a setting may be, or a truth value.
    fileprivate var isSetting: Bool {
        switch self {
        case .bool, .integer, .double: true
        // Seeds may have 64 bits without a sign.
        case .largeInteger(let digits): digits.utf8.count <= 20
        default: false
        }
    }
}
