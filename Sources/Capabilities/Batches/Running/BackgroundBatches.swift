import API
import APITypes
import Base
import Dialects
import Gossip
import LocalModels
import NodeCore
import OperatingSystem
import Routing
import Selection
import Storage
import Transport

/// What makes a batch a background response. Its one line is the request. When the batch ends, the response is stored and the batch removed.
struct BackgroundResponse: Codable, Sendable, Equatable {
    let line: BackgroundLine
    let object: BackgroundObject
    /// Earlier releases read the label from here when they take the batch over.
    let dataClasses: [String]
}

extension BatchesCapability: BackgroundRunner {
    package func start(_ request: BackgroundRequest, _ call: Call) async throws(APIError) {
        let manager = try requireManager()
        let input = StoredObjectID(.file, at: meshState.me)
        var manifest = try manifest(
            StoredObjectID(.batch, of: request.id), route: .responses, inputFile: "\(input)",
            window: ("\(request.windowSeconds)s", request.windowSeconds), request.terms, call)
        manifest.createdAt = request.createdAt
        manifest.owner.proof = api.proof(call, request.id)
        manifest.response = BackgroundResponse(
            line: request.line, object: request.object, dataClasses: manifest.terms.label.classes)
        let reservation = try APIError.ifShort { () throws(MemoryShortage) in
            try call.client.memory.reserve(request.body.count)
        }
        defer { withExtendedLifetime(reservation) {} }
        let body = request.body
        let line = await offLoop(.parsing(body.count)) { Self.line(of: body) }
        _ = try await createBatch(manifest, manager) { (manifest) throws(APIError) in
            try await storeBatch(manifest, in: input, manager) { (file) throws(APIError) in
                do throws(StorageError) { try await manager.files.append(file.id, of: file.owner, line) } catch {
                    throw APIError(error)
                }
            }
        }
    }

    private static func line(of body: UnsafeRawBufferPointer) -> [UInt8] {
        // JSON has line breaks only between its values.
        let oneLine = body.lazy.map { $0 < UInt8(ascii: " ") ? UInt8(ascii: " ") : $0 }
        return Array(#"{"custom_id":"response","method":"POST","url":"/v1/responses","body":"#.utf8) + oneLine + "}\n".utf8
    }

    private func job(of response: StoredObjectID) -> BatchJob? { manager?.find("\(StoredObjectID(.batch, of: response))") }

    package func pending(_ id: StoredObjectID) -> PendingResponse? {
        guard let job = job(of: id), let response = job.manifest.response else { return nil }
        let state = job.state
        let isRunning = job.currentRoutes(at: api)?.candidates.contains { $0.state == .running } == true
        let status: BackgroundObject.Status =
            switch state.status {
            case .cancelling, .cancelled: .cancelled
            case .validating: .queued
            case .inProgress: isRunning && job.wait == nil ? .inProgress : .queued
            case .finalizing, .completed, .failed, .expired: .inProgress
            }
        return PendingResponse(job.record(of: response), object: response.object.object(status, waiting: job.wait?.message))
    }

    package func cancel(_ id: StoredObjectID) async { if let job = job(of: id) { _ = await manager?.cancel(job, api) } }

    /// How long `awaitStored` waits at most, and how often it looks.
    private static let storingTimeout = Duration.seconds(5)
    private static let storingInterval = Duration.milliseconds(20)

    package func awaitStored(_ id: StoredObjectID) async {
        let deadline = ContinuousClock.now + Self.storingTimeout
        while let status = job(of: id)?.state.status, status == .cancelling || status == .cancelled, .now < deadline {
            guard (try? await Task.sleep(for: Self.storingInterval)) != nil else { return }
        }
    }

    package func remove(_ id: StoredObjectID) async { if let job = job(of: id) { await manager?.remove(job) } }
}

extension BatchJob {
    fileprivate func record(of response: BackgroundResponse) -> StoredResponse {
        StoredResponse(
            id: response.line.id, owner: manifest.owner, createdAt: manifest.createdAt, label: manifest.terms.label)
    }

    /// The response object of a batch that has ended.
    ///
    /// - Parameter result: the line of its result, if it has one.
    fileprivate func object(of response: BackgroundResponse, result: [UInt8]) -> [UInt8] {
        let state = state
        switch state.status {
        case .cancelled: return response.object.object(.cancelled)
        case .expired:
            return response.object.failed(
                code: "deadline_exceeded", message: "no model has answered within \(manifest.windowSeconds) s")
        case .failed:
            return response.object.failed(
                code: state.faults.first?.code, message: state.faults.first?.message ?? "", status: 400)
        default: break
        }
        return result.withUnsafeBytes { bytes in
            let line = JSONMembers(bytes, ["response", "error"])
            let reply = line?.object("response", ["status_code", "body"])
            let status = reply?.integer("status_code")
            if status == 200, reply?.object("body", ["object"])?.text("object") == "response", let body = reply?.json("body")
            {
                return BackgroundObject.finished(Array(body), createdAt: manifest.createdAt)
            }
            let error =
                reply?.object("body", ["error"])?.object("error", ["code", "message"])
                ?? line?.object("error", ["code", "message"])
            return response.object.failed(
                code: error?.text("code"), message: error?.text("message") ?? "the model gave no response", status: status)
        }
    }
}

extension BatchManager {
    /// Stores the response of a batch that has ended, and removes the batch. Does nothing with any other batch. After an error, the next call
    /// tries again.
    func concludeIfResponse(_ job: BatchJob, _ api: NodeAPI) async {
        guard let response = job.manifest.response, job.state.status.isFinal, job.claimConclusion() else { return }
        do {
            let (line, result) = try await store.onlyExchange(of: job.id, job.state)
            let (request, object) = await offLoop(.parsing(line.count + result.count)) {
                ((try? BatchLine(line)).map { Array(line[$0.body]) } ?? [], job.object(of: response, result: result))
            }
            let record = job.record(of: response)
            var isStored = try await api.store(record, object: object, request: request)
            if !isStored {
                let message = "the response was too large to store: see this node's limits in responses"
                isStored = try await api.store(
                    record, object: response.object.failed(code: "storage_limit_reached", message: message), request: [])
            }
            if !isStored {
                api.log.warning("a background response is dropped, because the store is full or off: id=\(record.id)")
            }
            // Its user may have deleted it meanwhile.
            if find(job.id) == nil { _ = try await api.responses?.delete(record.id) }
            await remove(job)
        } catch {
            api.log.warnThrottled(
                "background", "a background response cannot be stored yet: id=\(response.line.id) reason=\(error)")
            job.releaseConclusion()
        }
    }
}
