import API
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
    /// Writes OpenAI's batch object (platform.openai.com/docs/api-reference/batch/object), with extra details under `mesh`.
    func write(to writer: inout JSONWriter) {
        let (state, tally, speed) = (state, tally, speed)
        let hasResults = state.status.isFinal
        writer.object { root in
            root.field("id", id)
            root.field("object", "batch")
            root.field("endpoint", manifest.endpoint)
            root.field("model", state.model)
            root.key("errors")
            if state.faults.isEmpty { root.value(json: "null") } else { Self.write(state.faults, to: &root) }
            root.field("input_file_id", manifest.inputFile)
            root.field("completion_window", manifest.window)
            root.field("status", state.status.rawValue)
            root.field("output_file_id", hasResults && tally.completed > 0 ? manifest.output.id : nil)
            root.field("error_file_id", hasResults && tally.failed > 0 ? manifest.errors.id : nil)
            root.field("created_at", manifest.createdAt)
            root.field("expires_at", manifest.expiresAt)
            for status in BatchStatus.allCases where status != .validating {
                root.field("\(status.rawValue)_at", state.time(of: status))
            }
            root.object("request_counts") {
                $0.field("total", state.lines ?? manifest.requests ?? 0)
                $0.field("completed", tally.completed)
                $0.field("failed", tally.failed)
            }
            root.object("usage") {
                $0.field("input_tokens", tally.inputTokens)
                // Batches do not count cached or reasoning tokens.
                $0.object("input_tokens_details") { $0.field("cached_tokens", 0) }
                $0.field("output_tokens", tally.outputTokens)
                $0.object("output_tokens_details") { $0.field("reasoning_tokens", 0) }
                $0.field("total_tokens", tally.inputTokens + tally.outputTokens)
            }
            root.key("metadata")
            if let metadata = manifest.metadata {
                root.object { for (name, value) in metadata.sorted(by: { $0.key < $1.key }) { $0.field(name, value) } }
            } else {
                root.value(json: "null")
            }
            root.object("mesh") {
                Self.write(progress: state, tally, speed, to: &$0)
                writeWait(to: &$0)
                if let failure = state.firstFailure { $0.field("failure", failure) }
                guard let table = manifest.table else { return }
                $0.object("table") {
                    $0.field("prompt_start", table.task.promptStart)
                    $0.field("partial", table.isPartial ?? false)
                    $0.field("rows", table.rowCount)
                    $0.field("question", table.questionNumber)
                    if let file = table.files?.first { $0.field("file", file.name) }
                    $0.field("format", table.format.rawValue)
                    if table.isFromWorkbook { $0.field("from_workbook", true) }
                }
            }
        }
    }

    /// Writes the members that tell nothing of the batch's content.
    func writeForOperators(to writer: inout JSONWriter) {
        let state = state
        writer.field("id", id)
        writer.field("user", manifest.owner.username)
        writer.field("model", state.model)
        writer.field("status", state.status.rawValue)
        writer.field("created_at", manifest.createdAt)
        writer.object("mesh") {
            Self.write(progress: state, tally, speed, to: &$0)
            writeWait(to: &$0)
        }
    }

    private func writeWait(to writer: inout JSONWriter) {
        writer.key("waiting")
        guard let wait else { return writer.value(json: "null") }
        writer.object {
            $0.field("code", wait.cause.rawValue)
            $0.field("message", wait.message)
        }
    }

    private static func write(_ faults: [BatchFault], to writer: inout JSONWriter) {
        writer.object { errors in
            errors.field("object", "list")
            errors.objects("data", faults) { item, fault in
                item.field("code", fault.code)
                item.field("line", fault.line)
                item.field("message", fault.message)
                item.field("param", fault.parameter)
            }
        }
    }

    private static func write(
        progress state: BatchState, _ tally: BatchTally, _ speed: BatchSpeed, to writer: inout JSONWriter
    ) {
        let lines = state.lines ?? 0
        let linesPerSecond = state.status == .inProgress ? speed.perSecond(\.done) : nil
        writer.field("lines", lines)
        writer.field("done", tally.done)
        writer.field("failed", tally.failed)
        writer.field("unanswered", state.unanswered)
        writer.object("tokens") {
            $0.field("input", tally.inputTokens)
            $0.field("output", tally.outputTokens)
        }
        writer.field("linesPerSecond", linesPerSecond ?? 0)
        writer.field("etaSeconds", linesPerSecond.flatMap { $0 > 0 ? Double(lines - tally.done) / $0 : nil })
        writer.array("sites") { list in
            for (name, site) in tally.sites.sorted(by: { $0.key < $1.key }) {
                list.object {
                    $0.field("site", name)
                    $0.field("lines", site.lines)
                    $0.field(
                        "tokensPerSecond",
                        state.status == .inProgress ? speed.perSecond { $0.sites[name]?.output ?? 0 } ?? 0 : 0)
                }
            }
        }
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
