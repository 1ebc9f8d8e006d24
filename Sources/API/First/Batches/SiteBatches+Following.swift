import Base
import Globus
import Storage

extension SiteBatches {
    /// Bytes of what a function returns that are kept.
    static let resultBytes = 65_536

    /// Follows a task that an earlier run of this program submitted.
    func follow(_ batch: SiteBatch, taskID: String) async {
        let task: ComputeTask
        do throws(ComputeFailure) {
            task = try service.adopt(taskID: taskID, endpoint: batch.endpoint, deadlineSeconds: Double(Self.longestSeconds))
        } catch { return log(.warning, "\(batch.id) is not followed: \(error.message)") }
        hold(task, batch.id)
        await follow(batch, task)
    }

    /// Writes down how a task comes along, up to its end.
    func follow(_ batch: SiteBatch, _ task: ComputeTask) async {
        if await task.reached(.submitted) != .ended, let name = task.taskID {
            await note { try await self.shelf.submitted(batch.id, task: name) }
            if await task.reached(.running) == .running {
                await note { try await self.shelf.running(batch.id, at: Self.now) }
            }
        }
        let outcome = await task.outcome()
        drop(batch.id)
        switch outcome {
        case .result(let serialized, _): await take(serialized, of: batch)
        case .failed(let text, _): await end(batch.id, .failed, failure: RemoteFailure(exceptionText: text).summary)
        case .lost(let why):
            await end(
                batch.id, .failed, failure: "\(why) It may have ended while this node was away: look into the output folder."
            )
        case .deadline:
            // Nothing is followed for longer than a day at once.
            guard let name = task.taskID else {
                return await end(batch.id, .failed, failure: "Globus Compute did not take it within a day.")
            }
            guard Self.now < batch.createdAt + Self.longestSeconds else {
                return await end(batch.id, .failed, failure: "Timeout after \(Self.longestSeconds / 86_400) days.")
            }
            await follow(batch, taskID: name)
        // This node stops; its next run goes on.
        case .refused(let refusal) where refusal.code == .stopped: break
        case .refused(let refusal): await end(batch.id, .failed, failure: refusal.message)
        // Its user gave it up, which is written already.
        case .released: break
        }
    }

    /// What the function returned: FIRST's is done then, ours says how it ended.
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

    func end(_ id: String, _ state: SiteBatch.State, result: [UInt8]? = nil, failure: String? = nil) async {
        let result = result.map { String(decoding: $0, as: UTF8.self) }
        let isNew = await note { try await self.shelf.ended(id, state, result: result, failure: failure, at: Self.now) }
        guard isNew else { return }
        log(.info, "\(id): \(state.rawValue)\(failure.map { ": \($0)" } ?? "")")
        await account(for: id)
    }

    @discardableResult
    private func note(_ write: () async throws -> Bool) async -> Bool {
        do { return try await write() } catch {
            log(.error, "how a batch came along cannot be written: \(error)")
            return false
        }
    }
}
