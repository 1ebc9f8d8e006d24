import API
import APITypes
import Base
import Globus
import Gossip
import LocalModels
import OperatingSystem
import Routing
import Selection
import Storage
import Transport
import Trust

/// Manages the batches that this node runs as functions on its site's Globus Compute endpoints.
package final class SiteBatches: Sendable {
    package let store: SiteBatchStore
    package let service: ComputeService
    /// The batch settings by model ID.
    let targets: [String: SiteBatchTarget]
    package let log: @Sendable (LogLevel, String) -> Void
    let onRecord: (@Sendable (RequestRecord) -> Void)?
    package let quotas: QuotaRules?
    private let tasks = Locked<[String: ComputeTask]>([:])

    /// Asks for `SiteBatchStore.activeInputs` of a subject.
    static let activeInputs = ReplicaQuestion<String, [String: String]>("activeInputs")
    /// How long a user waits for the Globus Compute task ID, in seconds.
    static let submitSeconds = 8.0
    /// Maximum age of a batch, as in FIRST. Older ones fail.
    static let maxAgeSeconds: UInt64 = 7 * 86_400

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
        self.targets = places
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

    /// The terms of a batch, as the node that runs it knows them.
    struct Terms {
        /// With the project and the end user.
        let user: RequestUser
        let proof: [UInt8]?
        /// See `SiteBatch.token` and `SiteBatch.key`.
        let token: SHA256Digest?
        let key: String?
        let label: DataLabel
        let entry: NodeID
        /// Whether a line with a URL fails, because it is a guest's.
        var refusesURLs = false
    }

    /// Submits a file to the batch function.
    ///
    /// - Parameter id: chosen by the caller. A second call with the same id starts no second batch.
    func begin(
        _ request: SiteBatchRequest, _ id: StoredObjectID, under terms: Terms, cluster: String, framework: String,
        at api: NodeAPI
    ) async throws(APIError) -> SiteBatch {
        let owner = ResourceOwner(terms.user, proof: terms.proof)
        // 1. Validate.
        guard let target = targets[request.model] else { throw APIError(noBatchesAt: cluster) }
        // The function reads and writes as the endpoint's user, whoever asks.
        guard !target.paths.directories.isEmpty else {
            throw APIError(
                503, type: "server_error", code: "batches_not_guarded",
                "\(cluster) runs no batches of \(request.model) until its operator names their directories (batch.directories)"
            )
        }
        for (name, path) in [("input_file", request.inputFile), ("output_folder_path", request.outputFolder)] {
            guard let path, let problem = target.paths.fault(of: path, username: owner.username) else { continue }
            throw APIError(400, code: "invalid_path", parameter: name, "\(name) \(problem)")
        }
        guard let function = target.function() else {
            throw APIError(
                503, type: "server_error", code: "function_not_registered",
                "the node has not registered its batch function with Globus Compute yet", retryAfterSeconds: 10)
        }
        // 2. Persist first, so that no batch runs untracked.
        let secret = target.style == .meshnode ? Random.token() : nil
        var batch = SiteBatch(
            id: "\(id)", owner: owner, entry: "\(terms.entry)", project: terms.user.project, cluster: cluster,
            framework: framework,
            model: request.model,
            inputFile: request.inputFile,
            outputFolder: request.outputFolder, endpoint: target.endpoint,
            secretDigest: secret.map { Digest.sha256(Array($0.utf8)) }, createdAt: wallSeconds())
        batch.token = terms.token?.bytes
        batch.key = terms.key
        batch.label = terms.label
        batch.endUser = terms.user.endUser
        let known = try await api.exclusively("batches of \(owner.subject)") { () throws(APIError) in
            let elsewhere = await api.askReplicas(Self.activeInputs, owner.subject).answers.flatMap(\.answer)
            return try await insert(batch, target, elsewhere: Dictionary(elsewhere) { first, _ in first })
        }
        if let known { return known }
        // 3. Submit.
        var compute = ComputeTaskRequest(
            endpoint: target.endpoint, function: function,
            arguments: Self.arguments(
                request, id, username: owner.username, at: target, secret: secret, refusesURLs: terms.refusesURLs),
            endpointConfig: target.endpointConfig, userRuntime: target.userRuntime,
            deadlineSeconds: Double(Self.maxAgeSeconds))
        compute.isBatch = true
        let task: ComputeTask
        do throws(ComputeFailure) { task = try service.submit(compute) } catch {
            await end(batch.id, .failed, failure: error.message)
            throw APIError(error)
        }
        track(task, batch.id)
        Task { [batch] in await self.follow(batch, task) }
        if await task.reached(.submitted, withinSeconds: Self.submitSeconds) == .ended,
            case .refused(let refusal) = await task.outcome()
        {
            throw APIError(refusal)
        }
        batch.task = task.taskID
        log(.info, "\(batch.id) began at the endpoint \(target.endpoint)")
        return batch
    }

    /// Stores a new batch.
    ///
    /// - Returns: the existing batch if the ID is already stored, otherwise nil.
    private func insert(_ batch: SiteBatch, _ target: SiteBatchTarget, elsewhere: [String: String])
        async throws(APIError) -> SiteBatch?
    {
        let result: SiteBatchStore.InsertResult
        do throws(StorageError) {
            result = try await store.add(batch, maxActivePerUser: target.maxActivePerUser, elsewhere: elsewhere)
            if result == .alreadyExists { return try await store.find(batch.id) }
        } catch { throw unavailable(error) }
        switch result {
        case .inserted, .alreadyExists: return nil
        case .limitReached:
            throw APIError(
                400, code: "quota_exceeded",
                "You have \(target.maxActivePerUser) active batches on cluster '\(batch.cluster)', which is its limit."
            )
        case .duplicateInput(let id):
            throw APIError(
                400, code: "batch_ongoing", "Input file \(batch.inputFile) already used by ongoing batch \(id).")
        }
    }

    func unavailable(_ error: any Error) -> APIError {
        log(.error, "batches cannot be read or written: \(error)")
        return APIError(
            503, type: "server_error", code: "storage_unavailable", "the batch database is temporarily unavailable",
            retryAfterSeconds: 10)
    }

    // MARK: Active tasks

    private func track(_ task: ComputeTask, _ id: String) { tasks.withLock { $0[id] = task } }

    private func task(of id: String) -> ComputeTask? { tasks.withLock { $0[id] } }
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
    static func arguments(
        _ request: SiteBatchRequest, _ id: StoredObjectID, username: String, at target: SiteBatchTarget, secret: String?,
        refusesURLs: Bool = false
    ) -> String {
        var parameters = [
            WirePair("input_file", .string(request.inputFile)), WirePair("model", .string(target.upstreamModel)),
        ]
        if let folder = request.outputFolder { parameters.append(WirePair("output_folder_path", .string(folder))) }
        var payload = [
            WirePair("model_params", .dictionary(parameters)), WirePair("batch_id", .string(id.uuid)),
            WirePair("username", .string(username)),
        ]
        if let secret {
            func text(_ text: String?) -> WireValue { text.map { .string($0) } ?? .null }
            let callback: WireValue = .members([
                "url": .string(target.callbackURL + reportPath + "\(id)"), "token": .string(secret),
                "ca": text(target.callbackCA), "proxy": text(target.callbackProxy),
            ])
            let fields = ServerFields.namesByRule.map { rule, names in WirePair(rule, .list(names.map { .string($0) })) }
            payload.append(
                WirePair(
                    "meshnode",
                    .members([
                        "version": .integer(1), "server": (try? WireJSON.parse(target.serverJSON)) ?? .null,
                        "directories": .list(target.paths.directories(of: username).map { .string($0) }),
                        "roots": .list(target.paths.roots(of: username).map { .string($0) }),
                        "callback": callback, "fields": .dictionary(fields), "refusesURLs": .bool(refusesURLs),
                    ])))
        }
        return TaskArguments.encode(arguments: [.dictionary(payload)])
    }

    /// Maximum size of a function's result.
    static let maxResultBytes = 65_536

    /// Resumes tracking a task that was submitted before a restart.
    func follow(_ batch: SiteBatch, taskID: String) async {
        let task: ComputeTask
        do throws(ComputeFailure) {
            task = try service.adopt(taskID: taskID, endpoint: batch.endpoint, deadlineSeconds: Double(Self.maxAgeSeconds))
        } catch { return log(.warning, "\(batch.id) cannot be tracked: \(error.message)") }
        track(task, batch.id)
        await follow(batch, task)
    }

    /// Records a task's progress until it ends.
    func follow(_ batch: SiteBatch, _ task: ComputeTask) async {
        if await task.reached(.submitted) != .ended, let taskID = task.taskID {
            await persist { try await self.store.submitted(batch.id, task: taskID) }
            if await task.reached(.running) == .running {
                await persist { try await self.store.running(batch.id, at: wallSeconds()) }
            }
        }
        let outcome = await task.outcome()
        tasks.withLock { $0[batch.id] = nil }
        switch outcome {
        case .result(let serialized, _): await recordResult(serialized, of: batch)
        case .failed(let text, _): await end(batch.id, .failed, failure: RemoteFailure(exceptionText: text).summary)
        case .lost(let reason):
            await end(
                batch.id, .failed,
                failure: "\(reason) It may have ended while this node was offline: check the output folder."
            )
        case .deadline:
            // A task is tracked for at most a day at a time.
            guard let taskID = task.taskID else {
                return await end(batch.id, .failed, failure: "Globus Compute did not accept it within a day.")
            }
            guard wallSeconds() < batch.createdAt + Self.maxAgeSeconds else {
                return await end(batch.id, .failed, failure: "Timeout after \(Self.maxAgeSeconds / 86_400) days.")
            }
            await follow(batch, taskID: taskID)
        // The node is shutting down; tracking resumes after the restart.
        case .refused(let refusal) where refusal.code == .stopped: break
        case .refused(let refusal): await end(batch.id, .failed, failure: refusal.message)
        // The user cancelled the batch, which is already recorded.
        case .released: break
        }
    }

    /// Records the function's result. A result from FIRST's function means success; MeshNode's function may report an error in it.
    private func recordResult(_ serialized: String, of batch: SiteBatch) async {
        let value: WireValue
        do throws(WireError) { value = try TaskResult.decode(serialized).unwrapped } catch {
            return await end(batch.id, .failed, failure: "what the function returned cannot be read: \(error.message)")
        }
        let json = value.json
        guard json.count <= Self.maxResultBytes else {
            return await end(
                batch.id, .failed,
                failure: "the function returned \(json.count) bytes; at most \(Self.maxResultBytes) are kept"
            )
        }
        if batch.secretDigest != nil, let message = value["error"]?.text {
            return await end(batch.id, .failed, result: json, failure: String(message.prefix(1000)))
        }
        await end(batch.id, .completed, result: json)
    }

    func end(_ id: String, _ state: SiteBatch.State, result: [UInt8]? = nil, failure: String? = nil) async {
        let result = result.map { String(decoding: $0, as: UTF8.self) }
        let isNew = await persist {
            try await self.store.ended(id, state, result: result, failure: failure, at: wallSeconds())
        }
        guard isNew else { return }
        // The reason of a failure may quote the batch's lines. Its owner gets it with the batch.
        log(.info, "\(id): \(state.rawValue)")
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
    static let maxReportBytes = 4096

    /// The reply to a progress report.
    enum ReportReply: Equatable {
        /// Continue, or stop because the batch is no longer wanted.
        case proceed, stop
        /// The token does not match the batch.
        case wrongToken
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
            guard let known = batch.secretDigest, constantTimeEqual(Digest.sha256(token), known) else { return .wrongToken }
            if !batch.state.isFinal, let reason = refusal(batch) {
                await end(id, .failed, failure: reason)
                task(of: id)?.abandon()
                return .stop
            }
            if report["ended"]?.truth == true { task(of: id)?.ending() }
            let progress = String(decoding: Self.knownCounts(report).json, as: UTF8.self)
            return try await store.running(id, progress: progress, at: wallSeconds()) ? .proceed : .stop
        } catch { throw unavailable(error) }
    }

    /// Filters a compute node's report down to the known counts, which are shown to users.
    private static func knownCounts(_ report: WireValue) -> WireValue {
        let names = ["lines", "done", "failed", "input_tokens", "output_tokens"]
        return .dictionary(
            names.compactMap { name in
                report[name]?.integer.flatMap { $0 >= 0 ? WirePair(name, .integer(Int64($0))) : nil }
            })
    }

    /// Cancels a batch. MeshNode's function learns of it at its next report; FIRST's function cannot be notified.
    func cancel(_ batch: SiteBatch) async throws(APIError) -> SiteBatch {
        if batch.state.isFinal { return batch }
        guard batch.secretDigest != nil else {
            throw APIError(
                400, code: "cancel_unavailable",
                "Cluster '\(batch.cluster)' runs batches with a function that cannot be cancelled once started, and Globus Compute "
                    + "cannot end it: ask the site's operators.")
        }
        await end(batch.id, .cancelled)
        task(of: batch.id)?.abandon()
        do throws(StorageError) {
            return try await store.find(batch.id) ?? batch
        } catch { throw unavailable(error) }
    }

    /// A token count reported by a function, clamped to what accounting allows for one request.
    private static func tokenCount(_ value: WireValue?) -> Int? { value?.integer.map { min(max($0, 0), 1 << 40) } }

    private static func quotaRequest(_ batch: SiteBatch, from entry: NodeID, at storingNode: NodeID) -> QuotaRequest {
        var user = UserIdentity(subject: batch.owner.subject, username: batch.owner.username)
        if user.isOpenID { user.domain = user.username.split(separator: "@").last.map(String.init) }
        user.provesSubject = entry == storingNode
        return QuotaRequest(
            user: RequestUser(user, project: batch.project, endUser: batch.endUser), key: batch.key, project: batch.project,
            model: batch.model,
            peer: entry == storingNode ? nil : entry.siteName)
    }

    /// Records a finished batch as one request, with the tokens that its function reported.
    private func account(for id: String) async {
        guard let storingNode = StoredObjectID(id)?.storingNode, let batch = try? await store.find(id) else { return }
        // Fall back for records without a valid entry node.
        let entry = NodeID(batch.entry) ?? storingNode
        let reported = batch.progress.flatMap { try? WireJSON.parse($0) }
        var tokens = TokenCount()
        if let input = Self.tokenCount(reported?["input_tokens"]), let output = Self.tokenCount(reported?["output_tokens"]) {
            tokens = TokenCount(input: input, output: output, isEstimated: false)
        } else if let total = Self.tokenCount(batch.result.flatMap { try? WireJSON.parse($0) }?["total_tokens"]) {
            // FIRST's function reports only the total.
            tokens.output = total
        }
        let endedAt = batch.endedAt ?? wallSeconds()
        // Other nodes of this site charge the requests that entered through them.
        if entry == storingNode || entry.site != storingNode.site {
            quotas?.charge(
                tokens.input + tokens.output, for: id, otherwise: Self.quotaRequest(batch, from: entry, at: storingNode),
                now: wallSeconds() * 1000)
        }
        let user = RequestUser(
            UserIdentity(subject: batch.owner.subject, username: batch.owner.username), endUser: batch.endUser)
        let labels = RequestLabels(
            user: user.accountName, subject: user.accountSubject, key: batch.key, project: batch.project, model: batch.model,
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
