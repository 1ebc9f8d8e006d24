import API
import Base
import Globus
import Gossip
import Host
import Routing
import Storage
import Trust

/// Manages the batches that this node runs as functions on its site's Globus Compute endpoints.
package final class SiteBatches: Sendable {
    package let store: SiteBatchStore
    package let service: ComputeService
    /// The batch settings by model ID.
    let places: [String: SiteBatchTarget]
    package let log: @Sendable (LogLevel, String) -> Void
    let onRecord: (@Sendable (RequestRecord) -> Void)?
    package let quotas: QuotaRules?
    private let tasks = Locked<[String: ComputeTask]>([:])

    /// How long a user waits for the Globus Compute task ID, in seconds.
    static let submitSeconds = 8.0
    /// Maximum age of a batch, as in FIRST. Older ones fail.
    static let longestSeconds: UInt64 = 7 * 86_400

    /// - Parameters:
    ///   - log: receives messages for operators, without secrets.
    ///   - onRecord: receives each batch's usage; nil disables accounting.
    ///   - quotas: this node's quotas, if any.
    package init(
        store: SiteBatchStore, service: ComputeService, places: [String: SiteBatchTarget],
        log: @escaping @Sendable (LogLevel, String) -> Void, onRecord: (@Sendable (RequestRecord) -> Void)? = nil,
        quotas: QuotaRules? = nil
    ) {
        self.quotas = quotas
        self.onRecord = onRecord
        self.store = store
        self.service = service
        self.places = places
        self.log = log
    }

    /// Resumes tracking, in the background, the batches that were active before a restart.
    package func start() { Task { await self.resumeActive() } }

    private func resumeActive() async {
        do throws(StorageError) {
            for batch in try await store.activeBatches() {
                // A batch without a task was created after the restart.
                if let task = batch.task { Task { await self.follow(batch, taskID: task) } }
            }
        } catch { log(.error, "cannot resume active batches: \(error.message)") }
    }

    /// Submits a file to the batch function.
    ///
    /// - Parameters:
    ///   - id: chosen by the caller. A second call with the same id starts no second batch.
    ///   - token: see `SiteBatch.token`.
    func begin(
        _ order: SiteBatchRequest, _ id: StoredObjectID, of owner: ResourceOwner, token: SHA256Digest?, from entry: NodeID,
        project: String?, cluster: String, framework: String
    ) async throws(APIError) -> SiteBatch {
        // 1. Validate.
        guard let place = places[order.model] else { throw APIError(noBatchesAt: cluster) }
        guard place.guardsFiles else {
            throw APIError(
                503, type: "server_error", code: "batches_not_guarded",
                "\(cluster) runs no batches of \(order.model) until its operator names their directories (batch.directories)"
            )
        }
        for (name, path) in [("input_file", order.inputFile), ("output_folder_path", order.outputFolder)] {
            guard let path, let fault = place.paths.fault(of: path, username: owner.username) else { continue }
            throw APIError(400, code: "invalid_path", parameter: name, "\(name) \(fault)")
        }
        guard let function = place.function() else {
            throw APIError(
                503, type: "server_error", code: "function_not_registered",
                "the node has not registered its batch function with Globus Compute yet", retryAfterSeconds: 10)
        }
        // 2. Persist first, so that no batch runs untracked.
        let secret = place.style == .meshnode ? Random.token() : nil
        var batch = SiteBatch(
            id: "\(id)", owner: owner, entry: "\(entry)", project: project, cluster: cluster, framework: framework,
            model: order.model,
            inputFile: order.inputFile,
            outputFolder: order.outputFolder, endpoint: place.endpoint,
            secretDigest: secret.map { Digest.sha256(Array($0.utf8)) }, createdAt: wallSeconds())
        batch.token = token?.bytes
        if let known = try await written(batch, place) { return known }
        // 3. Submit.
        var compute = ComputeTaskRequest(
            endpoint: place.endpoint, function: function,
            arguments: Self.arguments(order, id, username: owner.username, at: place, secret: secret),
            endpointConfig: place.endpointConfig, userRuntime: place.userRuntime,
            deadlineSeconds: Double(Self.longestSeconds))
        compute.isBatch = true
        let task: ComputeTask
        do throws(ComputeFailure) { task = try service.submit(compute) } catch {
            await end(batch.id, .failed, failure: error.message)
            throw APIError(error)
        }
        trackTask(task, batch.id)
        Task { [batch] in await self.follow(batch, task) }
        if await task.reached(.submitted, withinSeconds: Self.submitSeconds) == .ended,
            case .refused(let refusal) = await task.outcome()
        {
            throw APIError(refusal)
        }
        batch.task = task.taskID
        log(.info, "\(batch.id) began at the endpoint \(place.endpoint)")
        return batch
    }

    /// Stores a new batch.
    ///
    /// - Returns: the existing batch if the ID is already stored, otherwise nil.
    private func written(_ batch: SiteBatch, _ place: SiteBatchTarget) async throws(APIError) -> SiteBatch? {
        let beginning: SiteBatchStore.Beginning
        do throws(StorageError) {
            beginning = try await store.begin(batch, maxActivePerUser: place.maxActivePerUser)
            if beginning == .known { return try await store.find(batch.id) }
        } catch { throw unavailable(error) }
        switch beginning {
        case .begun, .known: return nil
        case .tooMany:
            throw APIError(
                400, code: "quota_exceeded",
                "You have \(place.maxActivePerUser) active batches on cluster '\(batch.cluster)', which is its limit."
            )
        case .sameInput(let id):
            throw APIError(
                400, code: "batch_ongoing", "Input file \(batch.inputFile) already used by ongoing batch \(id).")
        }
    }

    package func unavailable(_ error: any Error) -> APIError {
        log(.error, "batches cannot be read or written: \(error)")
        return APIError(
            503, type: "server_error", code: "storage_unavailable", "the batch database is temporarily unavailable",
            retryAfterSeconds: 10)
    }

    // MARK: Active tasks

    func trackTask(_ task: ComputeTask, _ id: String) { tasks.withLock { $0[id] = task } }

    func task(of id: String) -> ComputeTask? { tasks.withLock { $0[id] } }

    package func drop(_ id: String) { tasks.withLock { _ = $0.removeValue(forKey: id) } }
}

extension APIError {
    init(noBatchesAt cluster: String) {
        self.init(400, code: "batch_unavailable", "Batch is unavailable on cluster '\(cluster)'.")
    }

    /// The error for a task that Globus Compute rejected.
    fileprivate init(_ failure: ComputeFailure) {
        self.init(
            failure.status, type: "server_error", code: "globus_\(failure.code.rawValue)", failure.message,
            retryAfterSeconds: failure.retryAfterSeconds)
    }
}

extension SiteBatches {
    /// The path where MeshNode's function reports progress. The batch ID follows.
    static let reportPath = "/resource_server/api/meshnode/batch/"

    /// The function's arguments: FIRST's payload, plus a `meshnode` member for MeshNode's function.
    ///
    /// - Parameter secret: the token that MeshNode's function authenticates with; nil for FIRST's function.
    package static func arguments(
        _ order: SiteBatchRequest, _ id: StoredObjectID, username: String, at place: SiteBatchTarget, secret: String?
    ) -> String {
        var parameters = [
            WirePair("input_file", .string(order.inputFile)), WirePair("model", .string(place.upstreamModel)),
        ]
        if let folder = order.outputFolder { parameters.append(WirePair("output_folder_path", .string(folder))) }
        var payload = [
            WirePair("model_params", .dictionary(parameters)), WirePair("batch_id", .string(id.uuid)),
            WirePair("username", .string(username)),
        ]
        if let secret {
            func text(_ text: String?) -> WireValue { text.map { .string($0) } ?? .null }
            let callback: WireValue = .members([
                "url": .string(place.callbackURL + reportPath + "\(id)"), "token": .string(secret),
                "ca": text(place.callbackCA), "proxy": text(place.callbackProxy),
            ])
            payload.append(
                WirePair(
                    "meshnode",
                    .members([
                        "version": .integer(1), "server": (try? WireJSON.parse(place.serverJSON)) ?? .null,
                        "directories": .list(place.paths.directories(of: username).map { .string($0) }),
                        "roots": .list(place.paths.roots(of: username).map { .string($0) }),
                        "callback": callback,
                    ])))
        }
        return TaskArguments.encode(arguments: [.dictionary(payload)])
    }

    /// Maximum size of a function's result.
    static let resultBytes = 65_536

    /// Resumes tracking a task that was submitted before a restart.
    func follow(_ batch: SiteBatch, taskID: String) async {
        let task: ComputeTask
        do throws(ComputeFailure) {
            task = try service.adopt(taskID: taskID, endpoint: batch.endpoint, deadlineSeconds: Double(Self.longestSeconds))
        } catch { return log(.warning, "\(batch.id) cannot be tracked: \(error.message)") }
        trackTask(task, batch.id)
        await follow(batch, task)
    }

    /// Records a task's progress until it ends.
    func follow(_ batch: SiteBatch, _ task: ComputeTask) async {
        if await task.reached(.submitted) != .ended, let name = task.taskID {
            await persist { try await self.store.submitted(batch.id, task: name) }
            if await task.reached(.running) == .running {
                await persist { try await self.store.running(batch.id, at: wallSeconds()) }
            }
        }
        let outcome = await task.outcome()
        drop(batch.id)
        switch outcome {
        case .result(let serialized, _): await take(serialized, of: batch)
        case .failed(let text, _): await end(batch.id, .failed, failure: RemoteFailure(exceptionText: text).summary)
        case .lost(let why):
            await end(
                batch.id, .failed, failure: "\(why) It may have ended while this node was offline: check the output folder."
            )
        case .deadline:
            // A task is tracked for at most a day at a time.
            guard let name = task.taskID else {
                return await end(batch.id, .failed, failure: "Globus Compute did not accept it within a day.")
            }
            guard wallSeconds() < batch.createdAt + Self.longestSeconds else {
                return await end(batch.id, .failed, failure: "Timeout after \(Self.longestSeconds / 86_400) days.")
            }
            await follow(batch, taskID: name)
        // The node is shutting down; tracking resumes after the restart.
        case .refused(let refusal) where refusal.code == .stopped: break
        case .refused(let refusal): await end(batch.id, .failed, failure: refusal.message)
        // The user cancelled the batch, which is already recorded.
        case .released: break
        }
    }

    /// Records the function's result. A result from FIRST's function means success; MeshNode's function may report an error in it.
    private func take(_ serialized: String, of batch: SiteBatch) async {
        let value: WireValue
        do throws(WireError) { value = try TaskResult.decode(serialized).unwrapped } catch {
            return await end(batch.id, .failed, failure: "what the function returned cannot be read: \(error.message)")
        }
        let json = value.json
        guard json.count <= Self.resultBytes else {
            return await end(
                batch.id, .failed, failure: "the function returned \(json.count) bytes; at most \(Self.resultBytes) are kept"
            )
        }
        if batch.secretDigest != nil, let message = value["error"]?.text {
            return await end(batch.id, .failed, result: json, failure: String(message.prefix(1000)))
        }
        await end(batch.id, .completed, result: json)
    }

    package func end(_ id: String, _ state: SiteBatch.State, result: [UInt8]? = nil, failure: String? = nil) async {
        let result = result.map { String(decoding: $0, as: UTF8.self) }
        let isNew = await persist {
            try await self.store.ended(id, state, result: result, failure: failure, at: wallSeconds())
        }
        guard isNew else { return }
        log(.info, "\(id): \(state.rawValue)\(failure.map { ": \($0)" } ?? "")")
        await account(for: id)
    }

    @discardableResult
    private func persist(_ write: () async throws -> Bool) async -> Bool {
        do { return try await write() } catch {
            log(.error, "cannot save a batch's progress: \(error)")
            return false
        }
    }

    /// Maximum size of one progress report.
    static let reportBytes = 4096

    /// The reply to a progress report.
    enum ReportReply: Equatable {
        /// Continue, or stop because the batch is no longer wanted.
        case proceed, stop
        /// The token does not match the batch.
        case stranger
    }

    /// Handles a progress report from MeshNode's function.
    ///
    /// - Parameters:
    ///   - token: the token as sent.
    ///   - report: named counts, such as `{"lines":100,"done":40}`. `ended` means that the result is about to arrive.
    ///   - refusal: returns why a batch must stop, or nil.
    func receiveReport(
        _ id: String, token: [UInt8], _ report: WireValue, refusal: (SiteBatch) -> String?
    ) async throws(APIError) -> ReportReply {
        do throws(StorageError) {
            // The batch was purged with its user, so it must stop processing their data. IDs are unguessable.
            guard let batch = try await store.find(id) else { return .stop }
            guard let known = batch.secretDigest, constantTimeEqual(Digest.sha256(token), known) else { return .stranger }
            if !batch.state.isOver, let why = refusal(batch) {
                await end(id, .failed, failure: why)
                task(of: id)?.giveUp()
                return .stop
            }
            if report["ended"]?.truth == true { task(of: id)?.ending() }
            let progress = String(decoding: Self.numbers(report).json, as: UTF8.self)
            return try await store.running(id, progress: progress, at: wallSeconds()) ? .proceed : .stop
        } catch { throw unavailable(error) }
    }

    /// Filters a compute node's report down to the known counts, which are shown to users.
    private static func numbers(_ report: WireValue) -> WireValue {
        let names = ["lines", "done", "failed", "input_tokens", "output_tokens"]
        return .dictionary(
            names.compactMap { name in
                report[name]?.integer.flatMap { $0 >= 0 ? WirePair(name, .integer(Int64($0))) : nil }
            })
    }

    /// Cancels a batch. MeshNode's function learns of it at its next report; FIRST's function cannot be notified.
    package func cancel(_ batch: SiteBatch) async throws(APIError) -> SiteBatch {
        if batch.state.isOver { return batch }
        guard batch.secretDigest != nil else {
            throw APIError(
                400, code: "cancel_unavailable",
                "Cluster '\(batch.cluster)' runs batches with a function that cannot be cancelled once started, and Globus Compute "
                    + "cannot end it: ask the site's operators.")
        }
        await end(batch.id, .cancelled)
        task(of: batch.id)?.giveUp()
        do throws(StorageError) {
            return try await store.find(batch.id) ?? batch
        } catch { throw unavailable(error) }
    }

    /// A token count reported by a function, clamped to what accounting allows for one request.
    private static func count(_ value: WireValue?) -> Int? { value?.integer.map { min(max($0, 0), 1 << 40) } }

    private static func request(_ batch: SiteBatch, from entry: NodeID, at storingNode: NodeID) -> QuotaRequest {
        var user = UserIdentity(subject: batch.owner.subject, username: batch.owner.username)
        user.provesSubject = entry == storingNode
        return QuotaRequest(
            user: RequestUser(user, project: batch.project), project: batch.project, model: batch.model,
            peer: entry == storingNode ? nil : entry.siteName)
    }

    /// Records a finished batch as one request, with the tokens that its function reported.
    package func account(for id: String) async {
        guard let storingNode = StoredObjectID(id)?.storingNode, let batch = try? await store.find(id) else { return }
        // Fall back for records without a valid entry node.
        let entry = NodeID(batch.entry) ?? storingNode
        let reported = batch.progress.flatMap { try? WireJSON.parse($0) }
        var tokens = TokenCount()
        if let input = Self.count(reported?["input_tokens"]), let output = Self.count(reported?["output_tokens"]) {
            tokens = TokenCount(input: input, output: output, isEstimated: false)
        } else if let total = Self.count(batch.result.flatMap { try? WireJSON.parse($0) }?["total_tokens"]) {
            // FIRST's function reports only the total.
            tokens.output = total
        }
        let endedAt = batch.endedAt ?? wallSeconds()
        // Other nodes of this site charge the requests that entered through them.
        if entry == storingNode || entry.site != storingNode.site {
            quotas?.charge(
                tokens.input + tokens.output, for: id, otherwise: Self.request(batch, from: entry, at: storingNode),
                now: wallSeconds() * 1000)
        }
        let labels = RequestLabels(
            user: batch.owner.username, subject: batch.owner.subject, project: batch.project, model: batch.model,
            route: .chat,
            entry: entry, server: storingNode, outcome: batch.state == .failed ? .failed : .answered,
            status: batch.state == .failed ? 502 : 200)
        onRecord?(
            RequestRecord(
                id: RequestID(id), at: batch.createdAt * 1000, labels: SharedLabels(labels), tokens: tokens,
                milliseconds: Int(clamping: endedAt - min(endedAt, batch.startedAt ?? endedAt)) * 1000))
    }
}

extension SiteBatchStore: PersonalStore {
    package nonisolated var storeName: String { "siteBatches" }
}
