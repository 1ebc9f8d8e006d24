import APITypes
import Gossip
import LocalModels
import Selection
import Transport

/// What a request's body says about the tokens that it will use.
package struct RequestSize {
    /// The minimum output tokens assumed for a request that sets no limit.
    private static let assumedOutputTokens = 1024
    /// The context assumed for a model that does not tell its own.
    private static let assumedContextTokens = 131_072
    private static let maxOutputTokens = 1 << 40

    private let promptTokens: Int
    private let choices: Int
    /// Nil if the request sets no limit.
    private let outputLimit: Int?
    private let contextTokens: Int

    /// Routes that generate no text count only the prompt.
    package init(_ scan: InferenceBody, _ route: InferenceRoute, at routes: ModelRoutes) {
        promptTokens = scan.estimatedPromptTokens
        choices = max(scan.choices, 1)
        outputLimit = route.generatesText ? scan.maxTokens : 0
        contextTokens = routes.longestContext == .max ? Self.assumedContextTokens : routes.longestContext
    }

    /// - Parameter typicalOutputTokens: a length that nearly all of this model's responses to this user stay below; nil if unknown.
    package func estimate(typicalOutputTokens: Int?) -> TokenEstimate {
        if let outputLimit { return TokenEstimate(expected: total(outputLimit), minimum: total(outputLimit)) }
        return TokenEstimate(
            expected: total(max(Self.assumedOutputTokens, typicalOutputTokens ?? 0)), minimum: promptTokens,
            longest: typicalOutputTokens == nil ? total(max(contextTokens - promptTokens, 0)) : nil)
    }

    private func total(_ outputTokens: Int) -> Int {
        promptTokens + min(min(outputTokens, Self.maxOutputTokens) * choices, Self.maxOutputTokens)
    }
}

extension MeshState {
    /// A claim on this node's quotas, which has taken nothing yet.
    ///
    /// - Parameters:
    ///   - parent: for an adapter, the model whose rules apply too.
    ///   - keyTokensPerDay: the limit of the request's API key.
    /// - Returns: nil if no quota applies. Other nodes of this site count their users themselves.
    @inline(never)
    package func quotaClaim(for request: InferenceRequest, from peer: NodeID?, parent: String?, keyTokensPerDay: Int? = nil)
        -> QuotaClaim?
    {
        guard let quotas, !quotas.isEmpty || keyTokensPerDay != nil, peer?.siteName != me.site else { return nil }
        let counted = QuotaRequest(
            user: peer == nil ? request.needs.user : request.inFlight.user, key: request.key,
            keyTokensPerDay: keyTokensPerDay,
            project: request.project, model: request.needs.model, parent: parent, peer: peer?.siteName)
        guard quotas.applies(to: counted) else { return nil }
        let isBulk = peer == nil ? request.backlog != nil : request.priority == .batch
        // Another node's request is counted before its body is read.
        let tokens = request.route == .tasks ? 0 : request.needs.promptTokens + request.needs.answerTokens
        let told = TokenEstimate(expected: tokens, minimum: request.needs.promptTokens)
        return QuotaClaim(counted, under: quotas, leavesHeadroom: isBulk) {
            [size = request.size, lengths, key = request.lengths] in
            size?.estimate(typicalOutputTokens: lengths.upperEstimate(of: key)) ?? told
        }
    }
}
