import API
import APITypes
import Base
import FoundationEssentials
import Gossip
import OperatingSystem
import Selection
import Storage
import Trust

/// One batch on this node: its manifest, its progress and, while it is active, its run.
final class BatchJob: Sendable {
    let manifest: BatchManifest
    /// The batch's creator as last seen; nil if the manifest names none.
    let creator: KeyOwner?
    /// SHA-256 of the static token that created the batch; nil for other kinds of token.
    let token: SHA256Digest?

    private struct Content {
        var state: BatchState
        var run: BatchRun?
        /// When the run's window ends, in monotonic nanoseconds.
        var deadline: UInt64 = 0
        /// The tally as loaded, or as of the end of the last run.
        var tally = BatchTally()
        var speed = BatchSpeed()
        var wait: BatchWait?
        var writtenStatus: BatchStatus
        var isDetached = false
        var isConcluding = false
    }

    private let content: Locked<Content>

    /// - Parameter keys: the store that records when each user was last seen.
    init(_ manifest: BatchManifest, _ state: BatchState, _ keys: KeyStore?) {
        self.manifest = manifest
        let text = state.maker?.identity ?? manifest.terms.identity
        let seenAt = state.maker?.seenAt ?? manifest.createdAt
        let identity = JSONCoding.decode(UserIdentity.self, text.utf8)
        creator = identity.map { keys?.follow($0, seenAt: seenAt) ?? KeyOwner($0, seenAt: seenAt) }
        // If no token is stored, use the one currently configured under that name.
        token =
            (state.maker?.token ?? manifest.terms.token).map { SHA256Digest(hex: $0) }
            ?? identity.flatMap { $0.isStatic ? keys?.currentToken(of: $0) : nil }
        content = Locked(Content(state: state, tally: state.tally ?? BatchTally(), writtenStatus: state.status))
    }

    var id: String { manifest.id }
    /// Whether it is a background response, which users do not see as a batch.
    var isResponse: Bool { manifest.response != nil }
    /// Tells apart the batches to which different quotas apply.
    var account: String {
        let terms = manifest.terms
        return [manifest.owner.subject, terms.endUser?.id, terms.key, terms.project].map { $0 ?? "" }.joined(separator: "\n")
    }
    /// The part that the IDs of all its lines share.
    var tag: String { String(manifest.id.suffix(12)) }

    var state: BatchState { content.withLock { $0.state } }
    var tally: BatchTally { content.withLock { $0.run?.tally ?? $0.tally } }
    var speed: BatchSpeed { content.withLock { $0.speed } }

    /// Why the batch makes no progress; nil if it does.
    var wait: BatchWait? { content.withLock { $0.wait } }

    /// Returns whether the cause has changed.
    func setWait(_ wait: BatchWait?) -> Bool {
        content.withLock { content in
            defer { content.wait = wait }
            return content.wait?.cause != wait?.cause
        }
    }

    /// Mutates the state under the lock.
    func change(_ body: (inout BatchState) -> Void) { content.withLock { body(&$0.state) } }

    /// Remembers why a line has failed, if it is the first.
    func recordFailure(_ reason: String) {
        change { $0.firstFailure = $0.firstFailure ?? String(reason.prefix(BatchWait.maxMessageCharacters)) }
    }

    /// Updates the creator in the state if they have been seen since the last update.
    ///
    /// - Returns: whether the state changed and must be persisted.
    func refreshCreator() -> Bool {
        guard let creator = creator?.current, manifest.terms.key == nil else { return false }
        return content.withLock {
            let known = $0.state.maker
            guard
                creator.seenAt != known?.seenAt ?? manifest.createdAt || known?.token ?? manifest.terms.token != token?.hex,
                let identity = try? JSONEncoder().encode(creator.user.identity)
            else { return false }
            $0.state.maker = BatchCreator(
                identity: String(decoding: identity, as: UTF8.self), seenAt: creator.seenAt, token: token?.hex)
            return true
        }
    }

    /// Records that this status has been persisted.
    func didWrite(_ status: BatchStatus) { content.withLock { $0.writtenStatus = status } }

    /// The persisted status, which survives a crash.
    var writtenStatus: BatchStatus { content.withLock { $0.writtenStatus } }

    func set(_ tally: BatchTally) { content.withLock { $0.tally = tally } }

    /// The run of its lines, also while that waits, and when its window ends.
    var current: (run: BatchRun, deadline: UInt64)? {
        content.withLock { content in content.run.map { ($0, content.deadline) } }
    }

    /// - Parameter deadline: monotonic nanoseconds.
    func begin(_ run: BatchRun, until deadline: UInt64) {
        content.withLock {
            $0.run = run
            $0.deadline = deadline
            if $0.isDetached || $0.state.status == .cancelling { run.stop() }
        }
    }

    func endRun() {
        content.withLock {
            if let ended = $0.run { $0.tally = ended.tally }
            $0.run = nil
            $0.speed = BatchSpeed()
            $0.wait = nil
        }
    }

    /// Forgets the throughput of a batch that waits.
    func resetSpeed() { content.withLock { $0.speed = BatchSpeed() } }

    /// Cancels the batch at the user's request. It ends shortly after.
    ///
    /// - Parameter now: Unix time in seconds.
    /// - Returns: false if it has already ended or is about to.
    func cancel(now: UInt64) -> Bool {
        content.withLock {
            guard $0.state.status == .cancelling || $0.state.apply(.cancelled, now: now) else { return false }
            $0.run?.stop()
            return true
        }
    }

    /// Stops all work on the batch, because it is being removed or the node is shutting down.
    func detach() {
        content.withLock {
            $0.isDetached = true
            $0.run?.stop()
        }
    }

    var isDetached: Bool { content.withLock { $0.isDetached } }

    /// Returns whether the caller is the one to store the background response.
    func claimConclusion() -> Bool {
        content.withLock { content in
            defer { content.isConcluding = true }
            return !content.isConcluding
        }
    }

    func releaseConclusion() { content.withLock { $0.isConcluding = false } }

    /// Samples the progress for the throughput estimate.
    func sampleSpeed(now: UInt64) {
        content.withLock { if let run = $0.run { $0.speed.addSample(run.tally, now: now) } }
    }
}

/// A batch's throughput over the last 30 seconds.
struct BatchSpeed: Sendable {
    private static let maxSamples = 30
    private static let interval: UInt64 = 1_000_000_000
    private var samples: [(at: UInt64, tally: BatchTally)] = []

    /// - Parameter now: monotonic nanoseconds.
    mutating func addSample(_ tally: BatchTally, now: UInt64) {
        if let last = samples.last, now &- last.at < Self.interval { return }
        samples.append((now, tally))
        if samples.count > Self.maxSamples { samples.removeFirst() }
    }

    /// The rate of `count` per second; nil until there are enough samples.
    func perSecond(_ count: (BatchTally) -> Int) -> Double? {
        guard let first = samples.first, let last = samples.last, last.at > first.at else { return nil }
        return Double(count(last.tally) - count(first.tally)) / (Double(last.at - first.at) / 1e9)
    }
}

extension BatchJob {
    var object: BatchObject {
        let state = state
        let tally = tally
        var batch = BatchObject(
            id: id, status: state.status, progress: progress(state, tally), failure: state.firstFailure,
            table: manifest.table.map(BatchObject.Table.init))
        batch.endpoint = manifest.endpoint
        batch.model = state.model
        let faults = state.faults.map {
            BatchObject.Fault(code: $0.code, line: $0.line, message: $0.message, param: $0.parameter)
        }
        if !faults.isEmpty { batch.errors = BatchObject.Faults(faults) }
        batch.input_file_id = manifest.inputFile
        batch.completion_window = manifest.window
        if state.status.isFinal, tally.completed > 0 { batch.output_file_id = manifest.output.id }
        if state.status.isFinal, tally.failed > 0 { batch.error_file_id = manifest.errors.id }
        batch.created_at = manifest.createdAt
        batch.expires_at = manifest.expiresAt
        batch.in_progress_at = state.time(of: .inProgress)
        batch.finalizing_at = state.time(of: .finalizing)
        batch.completed_at = state.time(of: .completed)
        batch.failed_at = state.time(of: .failed)
        batch.expired_at = state.time(of: .expired)
        batch.cancelling_at = state.time(of: .cancelling)
        batch.cancelled_at = state.time(of: .cancelled)
        batch.request_counts.total = state.lines ?? manifest.requests ?? 0
        batch.request_counts.completed = tally.completed
        batch.request_counts.failed = tally.failed
        batch.usage.input_tokens = tally.inputTokens
        batch.usage.output_tokens = tally.outputTokens
        batch.usage.total_tokens = tally.inputTokens + tally.outputTokens
        batch.metadata = manifest.metadata
        return batch
    }

    private func progress(_ state: BatchState, _ tally: BatchTally) -> BatchProgress {
        let speed = state.status == .inProgress ? speed : nil
        var progress = BatchProgress()
        progress.lines = state.lines ?? 0
        progress.done = tally.done
        progress.failed = tally.failed
        progress.unanswered = state.unanswered
        progress.tokens.input = tally.inputTokens
        progress.tokens.output = tally.outputTokens
        progress.linesPerSecond = speed?.perSecond(\.done) ?? 0
        if progress.linesPerSecond > 0 {
            progress.etaSeconds = Double(progress.lines - tally.done) / progress.linesPerSecond
        }
        progress.sites = tally.sites.sorted { $0.key < $1.key }.map { name, site in
            let tokensPerSecond = speed?.perSecond { $0.sites[name]?.output ?? 0 }
            return BatchProgress.Site(site: name, lines: site.lines, tokensPerSecond: tokensPerSecond ?? 0)
        }
        progress.variant = keptVariant?.text
        progress.waiting = wait.map { BatchProgress.Wait(code: $0.cause.rawValue, message: $0.message) }
        return progress
    }

    /// The batch's progress event. It omits the owner and the content, which are private.
    func event(at storingNode: NodeID) -> String {
        let (state, tally) = (state, tally)
        return JSONWriter.object {
            $0.field("at", Timestamp.now)
            $0.field("site", storingNode.siteName)
            $0.field("node", storingNode.node)
            $0.field("batch", id)
            $0.field("model", state.model)
            $0.field("state", state.status.rawValue)
            $0.field("lines", state.lines)
            $0.field("done", tally.done)
            $0.field("waiting", wait?.cause.rawValue)
        }
    }
}

extension BatchObject.Table: SchemaRefining {
    fileprivate init(_ table: BatchTable) {
        self.init(format: table.format.rawValue)
        prompt_start = table.task.promptStart
        partial = table.isPartial ?? false
        rows = table.rowCount
        question = table.questionNumber
        file = table.files?.first?.name
        if table.isFromWorkbook { from_workbook = true }
    }

    package static func refine(_ derived: Schema) -> Schema { derived.replacing(["format": .enumeration(TableFormat.self)]) }
}
