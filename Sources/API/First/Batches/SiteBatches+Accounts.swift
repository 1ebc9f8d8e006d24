import Base
import Globus
import Gossip
import Routing
import Storage

extension SiteBatches {
    /// Tokens as a function tells them, within what books may have of one request.
    private static func count(_ told: WireValue?) -> Int? { told?.integer.map { min(max($0, 0), 1 << 40) } }

    private static func request(_ batch: SiteBatch, from entry: NodeID, at keeper: NodeID) -> QuotaRequest {
        var user = UserIdentity(subject: batch.owner.subject, username: batch.owner.username)
        user.provesSubject = entry == keeper
        return QuotaRequest(
            user: RequestUser(user, project: batch.project), project: batch.project, model: batch.model,
            peer: entry == keeper ? nil : entry.siteName)
    }

    /// Books a batch that has ended as one request with all its tokens, as far as its function has told them.
    func account(for id: String) async {
        guard let keeper = KeptID(id)?.keeper, let batch = try? await shelf.find(id) else { return }
        // As an earlier version wrote it.
        let entry = NodeID(batch.entry) ?? keeper
        let told = batch.progress.flatMap { try? WireJSON.parse($0) }
        var tokens = TokenCount()
        if let input = Self.count(told?["input_tokens"]), let output = Self.count(told?["output_tokens"]) {
            tokens = TokenCount(input: input, output: output, isEstimated: false)
        } else if let total = Self.count(batch.result.flatMap { try? WireJSON.parse($0) }?["total_tokens"]) {
            // FIRST's function does not tell them apart.
            tokens.output = total
        }
        let endedAt = batch.endedAt ?? Self.now
        // Its own site's other nodes count what came to them.
        if entry == keeper || entry.site != keeper.site {
            quotas?.charge(
                tokens.input + tokens.output, for: id, otherwise: Self.request(batch, from: entry, at: keeper),
                now: Self.now * 1000)
        }
        takesRecord?(
            RequestRecord(
                requestID: id, at: batch.createdAt * 1000, user: batch.owner.username, subject: batch.owner.subject,
                project: batch.project, model: batch.model, variant: "", route: .chat, entry: entry, server: keeper,
                tokens: tokens,
                milliseconds: Int(clamping: endedAt - min(endedAt, batch.startedAt ?? endedAt)) * 1000,
                outcome: batch.state == .failed ? .failed : .answered, status: batch.state == .failed ? 502 : 200))
    }
}
