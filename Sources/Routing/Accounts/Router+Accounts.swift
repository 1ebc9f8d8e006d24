import CLinux
import Gossip
import Transport

/// What one node gave of an answer.
struct AnswerPart {
    let server: NodeID
    let tokens: TokenCount
    /// Monotonic nanoseconds of its first piece.
    let firstAt: UInt64
    let isDirect: Bool
    /// It went on with another one's text.
    let isContinuation: Bool
    /// Set where this node was the one.
    var run: RequestRun?
}

extension Router {
    /// Whether anybody writes down what requests took.
    public var keepsAccounts: Bool { journal != nil }

    /// Writes down what no request of this router's was.
    public func take(_ record: RequestRecord) { journal?.put(record) }

    /// Those of a request, as its client has them: what its server is asked may be in other words.
    func parameters(of request: InferenceRequest) -> ParameterText? {
        guard signsRecords, journal != nil, !request.route.isForm else { return nil }
        return request.worker.attachment(KnownParameters.self) { KnownParameters() }
            .text(of: request.bodyBytes, prompt: request.promptRange)
    }

    /// A request has run here: what is known of that goes with the last part of its answer, if it gave any.
    @inline(never)
    func noteRun(of request: InferenceRequest, by model: LocalModel) {
        guard signsRecords, journal != nil, request.inFlight.notes.hasAnswer else { return }
        let told = request.inFlight.notes.told
        request.inFlight.ranHere(
            RequestRun(
                variant: model.served, endpointSite: request.endpointSite, parameters: request.parameters,
                inputTokens: told.inputTokens, outputTokens: told.outputTokens, finish: told.finish))
    }

    /// A node has given an answer, or some of it.
    @inline(never)
    func tookPart(in request: InferenceRequest, _ attempt: Attempt) {
        guard request.inFlight.notes.hasAnswer else { return }
        switch attempt {
        case .answered, .interrupted, .broken, .clientGone: break
        case .refused, .failed: return
        }
        request.inFlight.took(
            AnswerPart(
                server: request.inFlight.target ?? me,
                tokens: tokens(of: request, request.inFlight.notes, from: request.inFlight.target ?? me),
                firstAt: request.inFlight.notes.firstAt,
                isDirect: request.endpointSite != nil, isContinuation: request.isContinuation))
    }

    /// As the server told; what it did not is reckoned from what came.
    private func tokens(of request: InferenceRequest, _ notes: AnswerNotes, from server: NodeID) -> TokenCount {
        var told = notes.told
        if server.siteName != me.siteName {
            told = told.within(
                promptBytes: request.wording.made?.bytes.count ?? request.body.count, answerBytes: notes.bytes)
        }
        let writesText = request.route.writesText
        let pieces = request.isStream ? notes.pieces : writesText ? notes.bytes / 4 : 0
        // Streams of messages begin with counts, which know nothing yet of the answer.
        let isCut = request.isStream && writesText && told.finish == nil
        let output = isCut ? max(told.outputTokens ?? 0, pieces) : told.outputTokens ?? pieces
        return TokenCount(
            input: told.inputTokens ?? request.needs.promptTokens, output: output, cached: told.cachedTokens ?? 0,
            isEstimated: told.inputTokens == nil || isCut || writesText && told.outputTokens == nil)
    }

    /// A request that came to this node is over.
    func account(
        for request: InferenceRequest, _ routes: ModelRoutes, _ failure: RoutingFailure?,
        _ receipt: borrowing ReceiptTrail
    ) {
        guard let journal else { return }
        let status = failure?.status ?? request.sink.status
        let outcome: RequestRecord.Outcome =
            failure?.kind == .clientGone
            ? .clientGone
            : failure != nil || status >= 400 ? .failed : receipt.outcome.hasPrefix("interrupted") ? .interrupted : .answered
        var record = RequestRecord(
            requestID: request.requestID, at: receipt.at / 1_000_000, user: request.user,
            subject: request.needs.user?.identity.subject ?? request.user, key: request.key, project: request.project,
            model: routes.id, variant: "", route: request.route, entry: me, server: nil,
            tokens: TokenCount(isEstimated: false),
            milliseconds: milliseconds(request, request.loop.now), outcome: outcome, status: status)
        if let failure { record.failedSite = receipt.failedSite(failure) }
        let parts = request.inFlight.parts
        for index in parts.indices {
            record.take(parts[index], variant: variantText(parts[index].server, routes))
            record.firstTokenMilliseconds = milliseconds(request, parts[index].firstAt)
            guard index < parts.count - 1 else { break }
            var interrupted = record
            (interrupted.wentOn, interrupted.outcome) = (true, .interrupted)
            journal.put(interrupted, from: request.worker)
            record.earlierServers.append(parts[index].isDirect ? me : parts[index].server)
        }
        journal.put(record, from: request.worker)
    }

    /// A request of another node's user has run here.
    @inline(never)
    func account(for request: InferenceRequest, by model: LocalModel, _ attempt: Attempt) {
        guard let journal, let peer = request.inFlight.peer, let part = request.inFlight.parts.last else { return }
        let outcome: RequestRecord.Outcome =
            switch attempt {
            case .answered: .answered
            case .clientGone: .clientGone
            case .interrupted, .broken, .refused, .failed: .interrupted
            }
        var record = RequestRecord(
            requestID: request.requestID, at: began(request), user: request.user,
            subject: request.inFlight.user?.identity.subject ?? request.user, project: request.project, model: model.id,
            variant: model.served.text, route: request.route,
            entry: peer, server: me, tokens: part.tokens,
            firstTokenMilliseconds: milliseconds(request, part.firstAt),
            milliseconds: milliseconds(request, request.loop.now), outcome: outcome, status: request.sink.status,
            isContinuation: request.isContinuation)
        record.run = part.run
        journal.put(record, from: request.worker)
    }

    /// Milliseconds since 1970 when a request came.
    private func began(_ request: InferenceRequest) -> UInt64 {
        let passed = request.loop.now &- request.inFlight.startedAt
        return (mesh_realtime_ns() &- passed) / 1_000_000
    }

    private func variantText(_ server: NodeID, _ routes: ModelRoutes) -> String {
        routes.candidates.first { $0.node == server }?.variantText
            ?? variantText(server, routes.id) ?? ""
    }

    /// As nodes were told, so that it need not be written anew for each request.
    private func variantText(_ server: NodeID, _ model: String) -> String? {
        view.routes[model]?.candidates.first { $0.node == server }?.variantText
    }

    /// From when a request came.
    private func milliseconds(_ request: InferenceRequest, _ until: UInt64) -> Int {
        Int((until &- min(request.inFlight.startedAt, until)) / 1_000_000)
    }
}

extension RequestRecord {
    /// Makes it the record of one node's part of the answer.
    fileprivate mutating func take(_ part: AnswerPart, variant: String) {
        server = part.server
        self.variant = variant
        tokens = part.tokens
        isDirect = part.isDirect
        isContinuation = part.isContinuation
        run = part.run
        // What it was given to go on with is none of the user's prompt.
        if part.isContinuation { tokens.input = 0 }
    }
}

extension Variant {
    /// As it stands in `X-Mesh-Variant`.
    var text: String { "revision=\(revision.value ?? "unknown"); dtype=\(dtype.value ?? "unknown")" }
}

extension InferenceRoute {
    /// Its answers have tokens of their own.
    var writesText: Bool {
        switch self {
        case .chat, .completions, .responses, .messages: true
        default: false
        }
    }
}
