import APITypes
import Base
import Dialects
import Glibc
import LocalModels
import Transport

/// The facts about one finished request: who sent it, what ran it, its tokens, duration and outcome. Accounts, signed records, log lines and
/// metrics are derived from it. It contains no prompt and no response. The entry node has a record, and so has each node that ran the request for
/// it.
///
/// A record is numbers and one reference: all its names are in `labels`, which it shares with the records of similar requests.
///
/// If an interrupted request was continued at another site, the entry node has one record per site, and only the last counts as a request. Sums
/// are therefore correct under any grouping.
public struct RequestRecord: Sendable {
    /// Maximum length of a request id, in bytes. Other nodes send ids; longer ones are invalid.
    public static let idBytes = 64

    public enum Outcome: String, Sendable, CaseIterable {
        case answered, failed, interrupted, clientGone
    }

    /// The `X-Request-Id` assigned by the mesh. Unique at the entry node.
    public var id: RequestID
    /// Arrival time, in milliseconds since 1970.
    public var at: UInt64
    public var labels: SharedLabels
    public var tokens: TokenCount
    /// The counts as this node's own server reported them, for the signed record.
    public var reported = ReportedTokens()
    /// Time from arrival to the first response chunk, or nil if there was none.
    public var firstTokenMilliseconds: Int?
    /// Time from arrival to completion.
    public var milliseconds: Int

    public init(
        id: RequestID, at: UInt64, labels: SharedLabels, tokens: TokenCount, firstTokenMilliseconds: Int? = nil,
        milliseconds: Int
    ) {
        self.id = id
        self.at = at
        self.labels = labels
        self.tokens = tokens
        self.firstTokenMilliseconds = firstTokenMilliseconds
        self.milliseconds = milliseconds
    }
}

/// Input and output tokens as a server reported them; nil where it did not.
public struct ReportedTokens: Sendable {
    public var input: Int?
    public var output: Int?
}

/// Tokens of one request.
public struct TokenCount: Sendable, Equatable {
    public var input: Int
    public var output: Int
    /// Input tokens that were served from the server's cache.
    public var cached: Int
    /// Whether the server omitted some counts. The input is then estimated from the prompt size, and the output from the chunks received.
    public var isEstimated: Bool

    public init(input: Int = 0, output: Int = 0, cached: Int = 0, isEstimated: Bool = true) {
        self.input = input
        self.output = output
        self.cached = cached
        self.isEstimated = isEstimated
    }

    mutating func add(_ other: TokenCount) {
        input += other.input
        output += other.output
        cached += other.cached
        isEstimated = isEstimated || other.isEstimated
    }
}

/// Execution details of a request for its signed record, known to the node that ran it. Contains no prompt or response text.
public struct RequestRun: Sendable, Equatable {
    public var variant: ServedVariant
    /// The site whose endpoint ran the request while that site's nodes were down, or nil if it ran at this node's site.
    public var endpointSite: String?
    /// The request's parameters, or nil if they cannot be recorded.
    public var parameters: ParameterText?
    /// As reported by the server, or nil if not reported.
    public var finish: String?

    public init(variant: ServedVariant, endpointSite: String? = nil, parameters: ParameterText? = nil, finish: String? = nil)
    {
        self.variant = variant
        self.endpointSite = endpointSite
        self.parameters = parameters
        self.finish = finish
    }

    /// Variants and parameters are shared, so their identities are compared.
    public static func == (a: RequestRun, b: RequestRun) -> Bool {
        a.variant === b.variant && a.parameters === b.parameters && a.finish == b.finish && a.endpointSite == b.endpointSite
    }
}

/// Request parameters as this node received them, shared by all requests with the same parameters.
public final class ParameterText: Sendable {
    let json: [UInt8]
    /// Those among them that the entry node has added.
    let filled: FilledFields?
    /// Cached value of `recordText`.
    private let cachedText = Locked<String?>(nil)

    /// - Parameter json: a JSON object, as returned by `InferenceBody.parameters`.
    public init(json: [UInt8], filled: FilledFields? = nil) {
        self.json = json
        self.filled = filled
    }

    /// The digest of the parameters and the disclosed ones, as JSON for a signed record. Computed once.
    var recordText: String {
        if let known = cachedText.withLock({ $0 }) { return known }
        let text = RequestParameters(json: json, filled: filled)?.recordText ?? "null"
        cachedText.withLock { $0 = text }
        return text
    }
}

/// A per-worker cache of recent request parameters. Most clients send the same ones repeatedly.
final class ParameterCache {
    private static let limit = 16
    private var known: [ParameterText] = []
    private var next = 0
    private var scratch = ByteBuffer()

    /// - Returns: nil if the parameters are too long for a record or cannot be extracted.
    func text(
        of body: UnsafeRawBufferPointer, _ ranges: borrowing ParameterRanges, prompt: Range<Int>?,
        filled: FilledFields? = nil
    ) -> ParameterText? {
        scratch.removeAll()
        guard ranges.append(from: body, prompt: prompt, to: &scratch), let start = scratch.readable.baseAddress else {
            return nil
        }
        let count = scratch.count
        for text in known where text.json.count == count && memcmp(text.json, start, count) == 0 && text.filled == filled {
            return text
        }
        let text = ParameterText(json: Array(scratch.readable), filled: filled)
        if known.count < Self.limit { known.append(text) } else { known[next] = text }
        next = (next + 1) % Self.limit
        return text
    }
}

/// A job of a site's scheduler that runs a model of this node.
public struct ScheduledJob: Sendable, Equatable {
    /// The scheduler's job id.
    public var id: String
    public var model: String
    /// The job's nodes attributed to this model. Models that share a job get equal parts.
    public var nodes: Double
    public var elapsedSeconds: Int

    package init(id: String, model: String, nodes: Double, elapsedSeconds: Int) {
        (self.id, self.model, self.nodes, self.elapsedSeconds) = (id, model, nodes, elapsedSeconds)
    }
}
