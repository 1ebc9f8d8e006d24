import APITypes
import Dialects
import Gossip
import LocalModels
import Selection
import Transport
import Trust

extension PeerFields {
    /// The request that the head describes. Its body is not read yet.
    ///
    /// - Parameters:
    ///   - inFlight: the in-flight state, after its `begin`.
    ///   - user: the verified user. If nil, the name from the entry node is used.
    ///   - startedAt: the arrival time, in monotonic nanoseconds like `now`.
    @inline(never)
    func request(
        _ inFlight: InFlightRequest, _ route: InferenceRoute, model: String, user: RequestUser?, from peer: NodeID,
        startedAt: UInt64, now: UInt64
    ) -> InferenceRequest {
        let request = InferenceRequest(
            inFlight, route: route, body: 0..<0, modelRange: 0..<0, needs: RequestNeeds(model: model), id: requestID,
            user: user?.accountName ?? (self.user.isEmpty ? "\(peer)" : self.user), startedAt: startedAt,
            deadline: nanosecondsLeft.map { now &+ $0 } ?? .max)
        request.needs.promptTokens = promptTokens
        request.needs.answerTokens = answerTokens
        if let variant { request.needs.variant = variant }
        request.priority = priority
        request.needs.isHeavy = isHeavy
        request.patience = patience
        request.project = user?.project
        request.attempt.isContinuation = continues
        if let barredSites, peer.federation == nil {
            request.attempt.isMovable = true
            request.attempt.barredSites = barredSites
        }
        request.history = history
        if let filled { request.filledFields = filled }
        return request
    }

    /// Writes the headers that `init` reads, except the model, request ID and user, which the caller writes.
    static func write(_ request: InferenceRequest, queues: Bool, to connection: HTTPClientConnection) {
        connection.field("Meshnode-Admission", queues ? "queue" : "refuse")
        if request.priority != .interactive { connection.field("Meshnode-Priority", request.priority.rawValue) }
        if request.needs.isHeavy { connection.field("Meshnode-Lane", "heavy") }
        if request.attempt.isMovable {
            connection.field("Meshnode-Elsewhere", request.attempt.barredSites.reduce("any") { "\($0); not=\($1)" })
        }
        if request.patience != .ordinary { connection.field("Meshnode-Wait", request.patience.rawValue) }
        connection.field("Meshnode-Tokens", tokens(request.needs.promptTokens, request.needs.answerTokens))
        if let left = secondsLeft(request.deadline, now: connection.stream.now) {
            connection.field("Meshnode-Deadline", left)
        }
        if request.attempt.isContinuation { connection.field("Meshnode-Continues", "1") }
        if request.history != AttemptHistory() { connection.field("Meshnode-History", request.history.text) }
        if let filled = request.filledFields { connection.field("Meshnode-Filled", filled.text) }
        if let variant = request.needs.variant, variant.text.utf8.count <= maxTextBytes {
            connection.field("Meshnode-Variant", variant.text)
        }
        guard let transfer = request.attempt.transfer else { return }
        connection.field("Meshnode-Keep", transfer.owner.label)
        if let base = transfer.difference?.base { connection.field("Meshnode-Base", base.hex) }
    }
}
