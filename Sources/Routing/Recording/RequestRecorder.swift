import APITypes
import Base
import CLinux
import Gossip
import LocalModels
import Scaling
import Selection
import Transport

/// Records what has become of each request: its receipt, its entry in the journal, its counters and its trace.
public final class RequestRecorder: Sendable {
    let state: MeshState
    public let receipts: ReceiptRing
    public let recent: RecentRequests
    /// Receives the record of each finished request. Nil if nothing consumes them.
    public let journal: RequestJournal?
    /// Whether records of local runs are signed on request.
    private let signsRecords: Bool
    /// Nil if tracing is off.
    let tracer: Tracer?

    public init(
        _ state: MeshState, receipts: ReceiptRing = ReceiptRing(), journal: RequestJournal? = nil,
        signsRecords: Bool = false, tracer: Tracer? = nil
    ) {
        self.state = state
        recent = RecentRequests(waits: state.waits)
        self.receipts = receipts
        self.journal = journal
        self.signsRecords = signsRecords
        self.tracer = tracer
    }

    /// Whether request usage is recorded.
    public var recordsUsage: Bool { journal != nil }

    /// The parameters as the client sent them. The request to the server may be translated.
    func parameters(of request: InferenceRequest) -> ParameterText? {
        guard signsRecords, journal != nil, !request.route.isForm else { return nil }
        return request.worker.attachment(ParameterCache.self) { ParameterCache() }
            .text(
                of: request.receivedBytes, request.parameterRanges, prompt: request.promptRange, filled: request.filledFields
            )
    }

    /// Attaches the details of a local run to the last part of the response, if there is one.
    @inline(never)
    func recordRun(of request: InferenceRequest, by model: LocalModel) {
        guard signsRecords, journal != nil, request.inFlight.tap.hasResponse else { return }
        let reportedUsage = request.inFlight.tap.reportedUsage
        request.inFlight.attachRun(
            RequestRun(
                variant: model.served, endpointSite: request.attempt.endpointSite, parameters: request.attempt.parameters,
                finish: reportedUsage.finish),
            ReportedTokens(input: reportedUsage.inputTokens, output: reportedUsage.outputTokens))
    }

    /// Records that a node produced all or part of the response.
    @inline(never)
    func recordPart(in request: InferenceRequest, _ attempt: Attempt) {
        guard request.inFlight.tap.hasResponse else { return }
        let isComplete: Bool
        switch attempt {
        case .answered: isComplete = true
        case .interrupted, .broken, .clientGone: isComplete = false
        case .refused, .failed: return
        }
        request.inFlight.addPart(
            ResponsePart(
                server: request.inFlight.target ?? state.me,
                tokens: tokens(of: request, from: request.inFlight.target ?? state.me, isComplete: isComplete),
                firstAt: request.inFlight.tap.firstAt,
                isDirect: request.attempt.endpointSite != nil, isContinuation: request.attempt.isContinuation))
    }

    /// Adds an answered attempt to its candidate's track record.
    func compareWithEstimate(_ request: InferenceRequest, at candidate: Candidate, startedAt: UInt64) {
        guard let expected = request.attempt.expected, let part = request.inFlight.parts.last else { return }
        let expectedShare = Double(expected.cachedTokens) / Double(max(request.needs.promptTokens, 1))
        let seconds = request.isStream ? Double(part.firstAt - min(startedAt, part.firstAt)) * 1e-9 : nil
        candidate.load.trackRecord.withLock { record in
            record.addPrompt(
                tokens: Bounds.tokens(part.tokens.input), cached: Bounds.tokens(part.tokens.cached),
                expectedShare: expectedShare)
            if let seconds { record.addWait(expectedSeconds: expected.seconds, realSeconds: seconds) }
        }
    }

    /// The token counts that the server reported. Missing ones are estimated.
    private func tokens(of request: InferenceRequest, from server: NodeID, isComplete: Bool) -> TokenCount {
        if request.route == .tasks || request.route.countsOnly { return TokenCount(isEstimated: false) }
        let tap = request.inFlight.tap
        var reported = tap.reportedUsage
        if server != state.me, server.siteName != state.me.siteName {
            // A query is counted once for each document.
            let repeats = request.route.pairsTexts ? request.longestList : 1
            reported = reported.within(promptBytes: request.receivedBytes.count * repeats, responseBytes: tap.bytes)
        }
        let generatesText = request.attempt.form.route.generatesText
        // A stream may start with counts that do not include the output yet.
        let isTruncated = request.isStream && generatesText && !isComplete && reported.finish == nil
        let isOutputKnown = !generatesText || reported.outputTokens != nil && !isTruncated
        return TokenCount(
            input: reported.inputTokens ?? request.estimatedInputTokens,
            output: max(reported.outputTokens ?? 0, isOutputKnown ? 0 : request.estimatedOutputTokens),
            cached: min(reported.cachedTokens ?? 0, reported.inputTokens ?? 0),
            isEstimated: reported.inputTokens == nil || !isOutputKnown)
    }

    /// Records a finished request for which this node is the entry node.
    @inline(never)
    private func account(for request: InferenceRequest, _ routes: ModelRoutes, _ failure: RoutingFailure?, _ slot: TrailSlot)
    {
        guard let journal else { return }
        let status = failure?.status ?? request.lateStatus ?? request.sink.status
        let outcome: RequestRecord.Outcome =
            failure?.kind == .clientGone
            ? .clientGone : failure != nil || status >= 400 ? .failed : slot.trail.wasInterrupted ? .interrupted : .answered
        var labels = RequestLabels(
            user: request.user, subject: request.needs.user?.accountSubject ?? request.user, key: request.key,
            project: request.project, model: routes.id, route: request.route, entry: state.me, server: nil, outcome: outcome,
            status: status)
        if outcome != .answered {
            if let failure { labels.failedSite = slot.trail.failedSite(failure) }
            rememberFailure(of: request, labels, failure, slot)
        }
        let at = slot.trail.at / 1_000_000
        let parts = request.inFlight.parts
        guard !parts.isEmpty else {
            return journal.put(record(of: request, at: at, share(&labels, request)), from: request.worker)
        }
        for index in parts.indices {
            labels.server = parts[index].server
            labels.variant = variantText(parts[index].server, routes)
            labels.isDirect = parts[index].isDirect
            labels.isContinuation = parts[index].isContinuation
            labels.run = parts[index].run
            labels.wasContinued = index < parts.count - 1
            labels.outcome = labels.wasContinued ? .interrupted : outcome
            var record = record(of: request, at: at, share(&labels, request), parts[index])
            // The input of a continuation is not the user's prompt.
            if labels.isContinuation { record.tokens.input = 0 }
            journal.put(record, from: request.worker)
            if labels.wasContinued { labels.earlierServers.append(labels.isDirect ? state.me : parts[index].server) }
        }
    }

    /// Records a request that ran here for another node.
    @inline(never)
    func account(for request: InferenceRequest, by model: LocalModel, _ attempt: Attempt) {
        guard let journal, let peer = request.inFlight.peer, let part = request.inFlight.parts.last else { return }
        let outcome: RequestRecord.Outcome =
            switch attempt {
            case .answered: .answered
            case .clientGone: .clientGone
            case .interrupted, .broken, .refused, .failed: .interrupted
            }
        var labels = RequestLabels(
            user: request.user, subject: request.inFlight.user?.accountSubject ?? request.user, project: request.project,
            model: model.id,
            variant: model.served.text, route: request.route, entry: peer, server: state.me, outcome: outcome,
            status: request.sink.status)
        labels.isContinuation = request.attempt.isContinuation
        labels.run = part.run
        journal.put(record(of: request, at: arrivalTime(request), share(&labels, request), part), from: request.worker)
    }

    private func share(_ labels: inout RequestLabels, _ request: InferenceRequest) -> SharedLabels {
        request.worker.attachment(LabelCache.self) { LabelCache() }.shared(&labels)
    }

    /// The record of a request that nothing ran.
    private func record(of request: InferenceRequest, at: UInt64, _ labels: SharedLabels) -> RequestRecord {
        RequestRecord(
            id: request.id, at: at, labels: labels,
            tokens: TokenCount(isEstimated: false), milliseconds: milliseconds(request, request.loop.now))
    }

    /// The record of one node's part of a response.
    private func record(
        of request: InferenceRequest, at: UInt64, _ labels: SharedLabels, _ part: borrowing ResponsePart
    ) -> RequestRecord {
        var record = record(of: request, at: at, labels)
        record.tokens = part.tokens
        record.reported = part.reported
        record.firstTokenMilliseconds = milliseconds(request, part.firstAt)
        return record
    }

    /// Arrival time of a request, in milliseconds since 1970.
    private func arrivalTime(_ request: InferenceRequest) -> UInt64 {
        let elapsed = request.loop.now &- request.inFlight.startedAt
        return (mesh_realtime_ns() &- elapsed) / 1_000_000
    }

    private func variantText(_ server: NodeID, _ routes: ModelRoutes) -> String {
        routes.candidates.first { $0.node == server }?.accountedVariant
            ?? variantText(server, routes.id) ?? ""
    }

    /// Uses the precomputed text from the routes, to avoid formatting it for each request.
    private func variantText(_ server: NodeID, _ model: String) -> String? {
        state.view.routes[model]?.candidates.first { $0.node == server }?.accountedVariant
    }

    /// Milliseconds from the arrival of the request to `until`.
    private func milliseconds(_ request: InferenceRequest, _ until: UInt64) -> Int {
        Int((until &- min(request.inFlight.startedAt, until)) / 1_000_000)
    }

    private func usage(of request: InferenceRequest) -> Receipt.Usage {
        var usage = Receipt.Usage(milliseconds: milliseconds(request, request.loop.now))
        let parts = request.inFlight.parts
        for index in parts.indices {
            let tokens = parts[index].tokens
            // The counts come from servers, so their sum must not trap.
            if !parts[index].isContinuation { usage.inputTokens &+= tokens.input }
            usage.outputTokens &+= tokens.output
            if tokens.isEstimated { usage.estimated = true }
        }
        return usage
    }

    /// Records the outcome of a request in counters, accounts, trace and receipt. `progress` gives up its trail.
    @inline(never)
    func record(
        _ request: InferenceRequest, _ routes: ModelRoutes, _ failure: RoutingFailure?, _ progress: inout RequestProgress
    ) {
        request.didFallBack = failure.map(request.leavesToNextModel) ?? false
        let isRetried = failure.map { request.didFallBack || request.isRetried?($0, request.history) == true } ?? false
        if let failure {
            if !isRetried, progress.receipt.tries > 0 { recordWait(request, routes, failure, at: progress.receipt.site) }
            if failure.kind == .clientGone {
                progress.receipt.outcome = .clientGone(taskKeepsRunning: progress.taskKeepsRunning)
                state.counters.clientsGone.increment()
            } else if isRetried {
                progress.receipt.outcome = .retried(failure.message)
                if !request.didFallBack { state.counters.batchRetries.increment() }
            } else {
                progress.receipt.outcome = .failed(failure.message)
                state.counters.failed.increment()
                if failure.isMeshFault {
                    recordFailure(request, routes, at: progress.receipt.failedSite(failure), failure.message)
                }
            }
        } else if progress.receipt.wasInterrupted, !request.inFlight.isBlocked, !progress.isInterruptedByRequest {
            recordFailure(request, routes, at: progress.receipt.site, progress.receipt.outcome.text)
        }
        if !isRetried || !request.inFlight.parts.isEmpty { account(for: request, routes, failure, progress.slot) }
        if isTracing, let recorder = request.trace?.recorder { progress.receipt.addSpans(to: recorder) }
        // Batch lines are rejected by the thousand, and their receipts would displace useful ones.
        if !isRetried || failure?.kind == .unreachable {
            progress.receipt.usage = usage(of: request)
            request.inFlight.spareTrail = receipts.add(progress.slot)
        } else {
            progress.receipt.clear()
            request.inFlight.spareTrail = progress.slot
        }
    }

    /// A client that gives up, and a gateway that asks for patience, count as no failure. But a model that does nothing else is of no use.
    @inline(never)
    private func recordWait(_ request: InferenceRequest, _ routes: ModelRoutes, _ failure: RoutingFailure, at site: String?)
    {
        guard let site, request.inFlight.parts.isEmpty else { return }
        let now = request.loop.now
        let hasGivenUp = failure.kind == .clientGone && Double(milliseconds(request, now)) >= 1000 * WaitLog.givingUpSeconds
        guard hasGivenUp || failure.kind == .overloaded && !failure.isMeshFault else { return }
        let running = state.view.routes[routes.id]?.runningNodes ?? []
        guard !running.isEmpty else { return }
        let reason = hasGivenUp ? "it is running, but clients give up before it answers" : failure.message
        let delay = WaitLog.Delay(
            site: site, reason: reason, estimate: failure.retryAfterSeconds.map(Double.init), running: running)
        recent.waits.noteUnanswered(by: routes.id, delay, since: request.inFlight.startedAt, now: now)
    }

    private func recordFailure(_ request: InferenceRequest, _ routes: ModelRoutes, at site: String?, _ reason: String) {
        recent.failed(routes.id, at: site, user: request.user, reason, now: request.loop.now)
    }

    /// Remembers a routed request that failed or broke off. A batch's lines are left out: its error file has them.
    @inline(never)
    private func rememberFailure(
        of request: InferenceRequest, _ labels: RequestLabels, _ failure: RoutingFailure?, _ slot: TrailSlot
    ) {
        guard labels.hasFailed, request.isRetried == nil, let user = request.needs.user?.identity else { return }
        let site = slot.trail.site.map { " at site \($0)" } ?? ""
        let reason =
            labels.outcome == .interrupted
            ? "the answer broke off\(site): send the request again" : "the server\(site) answered \(labels.status)"
        recent.byUser.add(
            UserFailures.Failure(
                requestID: request.id.description, at: slot.trail.at / 1_000_000, model: labels.model, key: labels.key,
                status: labels.status, code: failure?.kind.rawValue, reason: failure?.message ?? reason),
            of: user)
    }
}

extension ReceiptTrail {
    /// The site at fault for `failure`, or nil if sites were only full, down or not allowed.
    func failedSite(_ failure: RoutingFailure) -> String? {
        guard failure.kind == .unreachable || failure.kind == .deadline,
            let mark = marks.last(where: { if case .failed? = $0.ended { true } else { false } })
        else { return nil }
        return node(of: mark)?.siteName
    }
}

extension RoutingFailure {
    /// Whether the failure is the mesh's fault rather than the user's. A model that is starting does not count.
    var isMeshFault: Bool { self.status >= 500 && !(self.kind == .noneRunning && self.site != nil) }
}
