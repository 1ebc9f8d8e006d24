import APITypes
import Base
import Dialects
import Gossip
import LocalModels
import OperatingSystem
import Routing
import Selection
import Storage
import Transport

/// Runs requests with `background: true`, and keeps them until their responses are stored.
package protocol BackgroundRunner: Sendable {
    /// Returns once the request is on disk.
    func start(_ request: BackgroundRequest, _ call: Call) async throws(APIError)
    /// - Returns: nil if it has no such response, or no longer.
    func pending(_ id: StoredObjectID) -> PendingResponse?
    func cancel(_ id: StoredObjectID) async
    /// Waits a moment for a response that its user sees as cancelled to be stored. Returns at once for any other.
    func awaitStored(_ id: StoredObjectID) async
    func remove(_ id: StoredObjectID) async
}

/// What the run of a background response needs to know of the request that made it.
package struct BackgroundLine: Codable, Sendable, Equatable {
    package let id: String
    /// The response that it continues, and the model that gave that.
    let previous: String?
    let previousModel: String?
}

package struct BackgroundRequest {
    package let id: StoredObjectID
    package let line: BackgroundLine
    /// The request with its whole conversation. It is valid until `start` returns.
    package let body: UnsafeRawBufferPointer
    package let object: BackgroundObject
    /// They include the site that its path names, and the labels of its earlier turns.
    package let terms: RequestTerms
    /// Seconds since 1970.
    package let createdAt: UInt64
    /// How long it may take, in seconds.
    package let windowSeconds: UInt64
}

/// A background response that has not been stored yet.
package struct PendingResponse: Sendable {
    let record: StoredResponse
    let object: [UInt8]

    package init(_ record: StoredResponse, object: [UInt8]) {
        self.record = record
        self.object = object
    }
}

extension NodeAPI {
    /// How long a background response may take unless `Mesh-Deadline` says otherwise.
    private static let backgroundSeconds: UInt64 = 86_400

    var backgroundRunner: (any BackgroundRunner)? { registry.current.backgroundRunner }

    func checkBackground(_ body: ResponsesBody) throws(APIError) {
        let problem: String
        if responses == nil {
            problem =
                "this node stores no responses (its setting responses.store is off): stream the response, or wait for it"
        } else if backgroundRunner == nil {
            problem = "this node runs no batches (its setting batches.store is off): stream the response, or wait for it"
        } else if body.store == false {
            problem = "a background response must be stored: omit `\"store\": false`"
        } else {
            return
        }
        throw APIError(400, code: "unsupported_parameter", parameter: "background", problem)
    }

    /// Refuses what would fail anyway, and otherwise answers with the queued response.
    @inline(never)
    func startInBackground(_ parsed: ParsedRequest, as line: BackgroundLine, _ call: Call) async throws(APIError) {
        guard !parsed.facts.scan.stream else {
            throw APIError(
                400, code: "unsupported_parameter", parameter: "stream",
                "a background response cannot be streamed: omit `stream`, and poll for it")
        }
        guard let runner = backgroundRunner, let id = StoredObjectID(line.id) else { return }
        let name = parsed.modelName(in: call)
        var pinned = parsed.draft.needs
        let routes = try resolve(name, &pinned, call.caller)
        try checkUse(of: routes, pinned, call.caller)
        if group(called: name, for: pinned.user) == nil {
            _ = try needs(of: parsed, at: routes, pinned, for: call)
            try await refuseIfQuotaIsSpent(parsed, at: routes, call)
        }
        let body = parsed.bytes(of: call)
        defer { withExtendedLifetime(parsed) {} }
        let now = wallSeconds()
        let object = await offLoop(.parsing(body.count)) {
            BackgroundObject(body, id: line.id, model: name, previous: line.previous, createdAt: now)
        }
        let deadline = call.client.text(.meshDeadline).flatMap(Double.init).map { UInt64($0.rounded(.up)) }
        let request = BackgroundRequest(
            id: id, line: line, body: body, object: object, terms: parsed.draft.terms,
            createdAt: now, windowSeconds: deadline ?? Self.backgroundSeconds)
        try await runner.start(request, call)
        await call.sink.respond(status: 200, contentType: "application/json", body: object.object(.queued)) {
            call.fields($0)
        }
    }

    /// A short limit is waited out, like a full server.
    private func refuseIfQuotaIsSpent(_ parsed: ParsedRequest, at routes: ModelRoutes, _ call: Call) async throws(APIError) {
        let tokens = RequestSize(parsed.facts.scan, .responses, at: routes).estimate(typicalOutputTokens: nil)
        do throws(APIError) {
            try await takeQuotas(call, model: routes.id, parent: routes.parent, project: parsed.draft.project, tokens)?
                .settle(nil)
        } catch {
            if error.isFinal { throw error }
        }
    }

    /// Stores a background response that has ended, unless that was done before a crash.
    ///
    /// - Parameter request: its body; empty to store no input.
    /// - Returns: false if a limit of the store is in the way.
    package func store(_ record: StoredResponse, object: [UInt8], request: [UInt8]) async throws -> Bool {
        guard let responses else { return false }
        let now = wallSeconds()
        guard try await responses.find(record.id, now: now) == nil else { return true }
        let memory = memory.account(of: record.owner.username)
        let body = try request.withUnsafeBytes { try GeneratedBody($0, with: [], charging: memory) }
        let input = try await InputToStore(body, charging: memory)
        return try await input.save(with: record, object[...], in: responses, now: now)
    }

    /// Answers a query about a background response that has not ended.
    func handle(
        _ verb: StoredObjectQuery.Verb, of id: StoredObjectID, _ pending: PendingResponse, _ requester: StoredObjectRequester
    )
        async throws(APIError) -> MeshResponse
    {
        try checkAccess(to: pending.record, for: requester, isRead: verb != .delete)
        switch verb {
        case .read: return MeshResponse(200, "application/json", pending.object)
        case .cancel:
            await backgroundRunner?.cancel(id)
            guard let cancelled = backgroundRunner?.pending(id) else {
                return try await readStored(pending.record.id, for: requester)
            }
            return MeshResponse(200, "application/json", cancelled.object)
        case .delete:
            await backgroundRunner?.remove(id)
            // It may have been stored meanwhile.
            return try await deleteStored(pending.record.id)
        default:
            throw APIError(400, code: "response_not_finished", "the response \(id) has not ended yet: poll until it has")
        }
    }
}
