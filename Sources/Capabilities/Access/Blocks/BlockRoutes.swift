import API
import APITypes
import Base
import Gossip
import NodeCore
import OperatingSystem
import Routing
import Selection
import Storage
import Transport

extension AccessCapability {
    func registerBlocks(in registry: inout Registry) {
        registry.route(
            "blocks", .get, "/mesh/blocks", role: .operate, handler: listBlocks,
            .init(.operators, "List active blocks", response: .of(BlockList.self)))
        registry.route(
            "blocks", .post, "/mesh/blocks", role: .operate, handler: block,
            .init(
                .operators, "Block a peer, a user, a key or a model at this node and its replicas",
                text:
                    "Name a key by its id or its name. `warning` is set if the block matches nothing that this node knows.",
                body: .init(
                    schema: .blockRequest,
                    example: #"{"kind":"user","subject":"eve@example.org","reason":"stolen laptop","seconds":86400}"#),
                response: .of(BlockResponse.self), status: 201))
        registry.route(
            "unblock", .delete, "/mesh/blocks/{id}", role: .operate, handler: unblock,
            .init(.operators, "Remove a block", response: .of(BlockResponse.self)))
        registry.route(
            "isolate", .post, "/mesh/isolate", role: .operate, handler: isolate,
            .init(
                .operators, "Start or end isolation: only this node's own users, on its own models",
                body: .init(
                    schema: .isolation, example: #"{"isolated":false}"#),
                responses: [
                    .init(schema: ["isolated": .boolean]), .init(status: 201, schema: .of(BlockResponse.self)),
                ]))
    }

    /// `GET /mesh/blocks`: lists the active blocks.
    private func listBlocks(_ call: HTTPCall) async throws(APIError) {
        await call.respond(BlockList(access.blocks.list(nowSeconds: wallSeconds())))
    }

    /// `POST /mesh/blocks`: blocks a peer, user, key or model at this node.
    private func block(_ call: HTTPCall) async throws(APIError) {
        var request = try BlockRequest(json: try await call.body(limit: BlockRequest.maxBodyBytes))
        try validate(&request, call.caller)
        await respond(try await addBlock(request, call), call, status: 201, warning: warning(for: request))
    }

    /// `POST /mesh/isolate`: starts or ends isolation, in which this node serves only its own users with its own models.
    func isolate(_ call: HTTPCall) async throws(APIError) {
        guard let request = try BlockRequest.isolation(json: try await call.body(limit: BlockRequest.maxBodyBytes)) else {
            let lifted = try await access.blocks.lift(nowSeconds: wallSeconds()) { $0.kind == .isolation }
            await recordLifted(lifted, by: call.actor)
            return await call.json(#"{"isolated":false}"#)
        }
        await respond(try await addBlock(request, call), call, status: 201)
    }

    /// `DELETE /mesh/blocks/{id}`.
    func unblock(_ call: HTTPCall) async throws(APIError) {
        let id = String(call.path.dropFirst("/mesh/blocks/".count))
        let lifted = try await access.blocks.lift(nowSeconds: wallSeconds()) { $0.id == id }
        guard let block = lifted.first else {
            throw APIError(404, code: "block_not_found", "there is no active block \(id.prefix(64)) on this node")
        }
        await recordLifted(lifted, by: call.actor)
        await respond(block, call, status: 200)
    }

    private func addBlock(_ request: BlockRequest, _ call: HTTPCall) async throws(APIError) -> Block {
        let actor = call.actor
        let block: Block
        do throws(APIError) {
            block = try await access.blocks.add(request, by: actor, nowSeconds: wallSeconds())
        } catch {
            // If only the disk write failed, the block is still active.
            if error.status == 503 { await blocksChanged() }
            throw error
        }
        record(block, by: actor)
        await blocksChanged()
        return block
    }

    func record(_ block: Block, by actor: String) {
        let subject = block.auditSubject
        let until = block.until.map { " until \(Timestamp.text(seconds: $0))" } ?? ""
        audit.record(.block, actor: actor, subject: subject, detail: "set\(until), block \(block.id): \(block.reason)")
        log.warning("\(subject) blocked by \(actor)\(until): \(block.reason)")
    }

    /// Also enforces the blocks that remain.
    func recordLifted(_ lifted: [Block], by actor: String) async {
        for block in lifted {
            let subject = block.auditSubject
            audit.record(.block, actor: actor, subject: subject, detail: "lifted, block \(block.id)")
            log.warning("\(subject) unblocked by \(actor)")
        }
        await blocksChanged()
    }

    private func respond(_ block: Block, _ call: HTTPCall, status: Int, warning: String? = nil) async {
        let away = block.kind == .isolation ? [] : await api.shareChanges()
        var response = BlockResponse(block)
        response.isolated = block.kind == .isolation ? true : nil
        response.warning = warning
        response.replicasAway = away.isEmpty ? nil : away
        await call.respond(response, status: status)
    }

    /// Enforces the current blocks. Requests are ended first, so that each gets an error, and then the connections to blocked peers.
    private func blocksChanged() async {
        let meshState = meshState
        meshState.bodies.removeAll()
        for worker in workers {
            Task {
                await worker.run { await meshState.enforceBlocks(on: $0) }
                guard let blocks = meshState.blocks.current else { return }
                let now = wallSeconds()
                let error = TransportError(.revoked, "the peer is blocked by this node's operator")
                await worker.endConnections(error) { peer in
                    (peer as? NodeID).map { blocks.peer($0, nowSeconds: now) != nil } ?? false
                }
            }
        }
        await mesh.publishCatalog()
    }

    // MARK: Validation

    /// Validates and normalizes the block's subject, and prevents operators from locking themselves out.
    private func validate(_ request: inout BlockRequest, _ caller: Caller?) throws(APIError) {
        switch request.kind {
        case .peer: try validatePeer(request.subject)
        case .user:
            let block = Block(id: "", kind: .user, subject: request.subject, reason: "", by: "", at: 0)
            if BlockSet([block], names: access.names.names).user(caller?.user.identity, nowSeconds: 0) != nil {
                throw lockedOut("that is you")
            }
        case .key:
            request.subject = try keySubject(request.subject)
            let block = Block(id: "", kind: .key, subject: request.subject, reason: "", by: "", at: 0)
            if BlockSet([block]).key(caller?.key?.id, of: caller?.user.identity, nowSeconds: 0) != nil {
                throw lockedOut("that is the credential of this request")
            }
        case .model:
            // Resolve an alias to its model.
            if let routes = meshState.view.routes[request.subject] { request.subject = routes.id }
        case .isolation: break
        }
    }

    private func validatePeer(_ subject: String) throws(APIError) {
        let halves = subject.split(separator: ":", maxSplits: 1, omittingEmptySubsequences: false).map(String.init)
        if halves.count == 2, halves[1] == "*", !halves[0].isEmpty { return }
        let parts = halves[halves.count - 1].split(separator: "/", omittingEmptySubsequences: false).map(String.init)
        let node = NodeID(
            federation: halves.count == 2 ? halves[0] : nil, site: parts[0], node: parts.count == 2 ? parts[1] : "n")
        guard parts.count <= 2, node.isValid, halves[0] != "" else {
            throw .invalidParameter(
                "subject",
                "a peer is SITE or SITE/NODE, as meshnode peers lists them; for a linked federation FEDERATION:SITE, or "
                    + "FEDERATION:* for all of it")
        }
        if node.federation != nil { return }
        if parts.count == 1 ? node.site == meshState.me.site : node == meshState.me {
            throw lockedOut("that is this node\(parts.count == 1 ? "'s own site" : "")")
        }
    }

    private func lockedOut(_ reason: String) -> APIError {
        APIError(409, code: "block_of_self", parameter: "subject", "\(reason): not blocked")
    }
}

extension Block {
    fileprivate var auditSubject: String { kind == .isolation ? "isolation" : "\(kind.rawValue) \(subject)" }
}

extension Schema {
    fileprivate static let blockRequest: Schema = [
        "kind": .word(["peer", "user", "key", "model"]), "subject": .line(Block.subjectBytes),
        "reason": .line(Block.reasonBytes), "seconds": .optional(.maybe(.seconds(BlockRequest.secondsRange))),
    ]

    fileprivate static let isolation: Schema = [
        "isolated": .boolean, "reason": .optional(.maybe(.line(Block.reasonBytes))),
        "seconds": .optional(.maybe(.seconds(BlockRequest.secondsRange))),
    ]
}
