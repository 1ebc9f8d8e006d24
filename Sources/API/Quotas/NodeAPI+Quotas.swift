import CLinux
import Gossip
import Routing
import Transport

extension NodeAPI {
    /// Tokens that an answer is taken to have at least where the request sets no limit.
    static let assumedAnswerTokens = 1024

    /// Has a request find room in all quotas that it meets, before it goes anywhere.
    ///
    /// - Returns: to be settled when it is over; nil: no quota meets it.
    /// - Throws: 429, as clients of OpenAI's and Anthropic's expect it.
    @inline(never)
    func takeQuotas(
        _ call: Call, model: String, project: String?, _ tokens: TokenEstimate
    ) async throws(APIError) -> QuotaHold? {
        guard let quotas = router.quotas, !quotas.isEmpty || call.caller?.key?.limits.tokensPerDay != nil else { return nil }
        let request = QuotaRequest(
            user: call.caller?.user, key: call.caller?.key?.id, keyTokensPerDay: call.caller?.key?.limits.tokensPerDay,
            project: project, model: model)
        do throws(QuotaRefusal) {
            let hold = try await quotas.take(
                request, tokens, leavesSome: call.batch != nil, now: mesh_realtime_ns() / 1_000_000,
                deadline: call.worker.loop.now &+ QuotaRules.askingNanoseconds)
            call.quotas = hold?.met
            return hold
        } catch {
            call.quotas = error.met
            throw APIError(error)
        }
    }
}

extension TokenEstimate {
    /// Of which nothing is known but that it takes some.
    static let any = TokenEstimate(expected: 1, least: 1)

    /// Of prompt and answers. What writes no text takes its prompt alone.
    ///
    /// - Parameter usualAnswer: what nearly all answers of that model to that user stay below; nil: not known.
    init(_ scan: InferenceBody, _ route: InferenceRoute, usualAnswer: Int?) {
        let prompt = scan.estimatedPromptTokens
        func whole(_ answer: Int) -> Int { prompt + min(answer * max(scan.choices, 1), 1 << 40) }
        self.init(
            expected: route.writesText
                ? whole(scan.maxTokens ?? max(NodeAPI.assumedAnswerTokens, usualAnswer ?? 0)) : prompt,
            least: route.writesText ? whole(scan.maxTokens ?? 0) : prompt)
    }
}

extension InferenceRoute {
    /// Its answers are written token by token.
    fileprivate var writesText: Bool {
        switch self {
        case .chat, .completions, .responses, .messages: true
        default: false
        }
    }
}

extension APIError {
    init(_ refusal: QuotaRefusal) {
        self.init(
            429, type: refusal.type, code: refusal.code, refusal.message, retryAfterSeconds: refusal.retryAfterSeconds)
        self.retryAfterMilliseconds = refusal.retryAfterMilliseconds
        self.isFinal = Self.isFinal(retryAfterSeconds: refusal.retryAfterSeconds)
    }

    /// Another site's quota has no room: told as one of this node's own.
    mutating func isOfQuota(_ failure: RoutingFailure) {
        self.parameter = nil
        if failure.kind == .quotaSpent { self.type = failure.kind.rawValue }
        self.isFinal = Self.isFinal(retryAfterSeconds: failure.retryAfterSeconds)
    }

    /// The SDKs wait for as long as they are told up to a minute; beyond it they would try again every few seconds, in vain.
    ///
    /// - Parameter retryAfterSeconds: nil: there will never be room.
    static func isFinal(retryAfterSeconds: Int?) -> Bool { retryAfterSeconds.map { $0 > 60 } ?? true }
}
