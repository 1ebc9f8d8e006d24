import APITypes
import Gossip
import LocalModels
import Selection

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
        guard let quotas, peer?.siteName != me.site else { return nil }
        var counted = QuotaRequest(
            user: peer == nil ? request.needs.user : request.inFlight.user, key: request.key,
            keyTokensPerDay: keyTokensPerDay,
            project: request.project, model: request.needs.model, parent: parent, peer: peer?.siteName)
        counted.onlyCountsTokens = request.route.countsOnly
        guard quotas.applies(to: counted) else { return nil }
        let isBulk = peer == nil ? request.backlog != nil : request.priority == .batch
        let answerTokens = request.route == .tasks ? 0 : request.needs.answerTokens
        let size = request.size ?? RequestSize(promptTokens: request.needs.promptTokens, toldOutputTokens: answerTokens)
        return QuotaClaim(counted, of: size, lengths: (lengths, request.lengths), under: quotas, leavesHeadroom: isBulk)
    }
}
