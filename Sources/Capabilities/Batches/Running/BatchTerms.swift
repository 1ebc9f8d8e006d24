import API
import APITypes
import Base
import Gossip
import LocalModels
import OperatingSystem
import Routing
import Selection
import Trust

/// The terms under which a batch's lines run, and the checks of them.
extension BatchJob {
    /// The stored terms, with their caller as that is now.
    ///
    /// - Throws: if the caller may send nothing now.
    func terms(at api: NodeAPI) throws(APIError) -> RequestTerms {
        let creator = try caller(api.keys, at: api.meshState.me, nowSeconds: wallSeconds())
        let user = RequestUser(creator.user.identity, endUser: manifest.terms.endUser)
        let caller = Caller(user: user, role: creator.role, key: creator.key, token: creator.token)
        try api.checkBlocks(caller)
        var terms = RequestTerms(caller, try RequestConditions(fields: manifest.terms.fields))
        if let site = state.tiedSite { try terms.tie(to: site, because: "the batch can run only at the site \(site)") }
        return terms
    }

    /// The candidates that the name of its model stands for now, as its user sees that name.
    func currentRoutes(at api: NodeAPI) -> ModelRoutes? {
        state.model.flatMap { api.currentRoutes(of: $0, for: (try? terms(at: api))?.caller.user) }
    }

    /// Checks whether the batch can run with a model.
    ///
    /// - Returns: the site that it is tied to, if it is a batch of tasks that name a site's files.
    func validate(model: String, at api: NodeAPI) throws(BatchFault) -> String? {
        do throws(APIError) {
            let terms = try terms(at: api)
            var needs = try api.needs(under: terms)
            try api.checkKey(terms.caller, model: try api.resolve(model, &needs, terms.caller).id)
            guard manifest.endpoint == InferenceRoute.tasks.path.description else { return nil }
            // If several sites have the model, each line gets the error.
            return try? api.currentRoutes(of: model, for: needs.user)?.tiedSite(for: needs, api.meshState)
        } catch {
            // Not a failure: the lines will wait for the creator too.
            if error.code == BatchLineOutcome.waitingForCreatorCode { return nil }
            throw BatchFault(error.code ?? "invalid_model", parameter: "model", error.message)
        }
    }

    /// Whether the operator has blocked the batch's user, end user, key or model.
    func isBlocked(by blocks: BlockSet) -> Bool {
        guard let identity = creator?.current.user.identity else { return false }
        let now = wallSeconds()
        let block =
            blocks.user(of: RequestUser(identity, endUser: manifest.terms.endUser), nowSeconds: now)
            ?? blocks.key(manifest.terms.key, of: identity, nowSeconds: now)
            ?? state.model.flatMap { blocks.model($0, nowSeconds: now) }
        return block != nil
    }

    /// The caller that the batch's lines run as. Checked before every line, because the creator's API key, static token, group memberships or
    /// role can be revoked at any time.
    ///
    /// - Parameter me: the node that runs the batch.
    func caller(_ keys: KeyStore?, at me: NodeID, nowSeconds: UInt64) throws(APIError) -> Caller {
        guard let creator else {
            throw APIError(403, type: "permission_error", code: "access_denied", "the creator of the batch is unknown")
        }
        let identity = creator.current.user.identity
        guard let keys else { return Caller(user: creator.current.user, role: .user) }
        var token = token
        if identity.isStatic, identity.localUserID == nil, manifest.terms.key == nil, StoredObjectID(id)?.storingNode != me {
            // The batch was taken over from another node, whose static tokens this node may not have yet.
            guard let known = keys.staticToken(identity.staticName) else {
                throw waitingError(
                    "the static token \(identity.staticName) that created it is not in this node's configuration")
            }
            token = token ?? known
        }
        do throws(AccessRefusal) { try keys.checkRole(of: identity, nowSeconds: nowSeconds) } catch {
            if error.part == .authenticationAge { throw waitingError(error.description) }
        }
        let found =
            manifest.terms.key.map { keys.identify(id: $0, nowSeconds: nowSeconds) }
            ?? keys.identify(creator, token: token, nowSeconds: nowSeconds)
        switch found {
        case .caller(let caller): return caller
        case .refused(let refusal):
            if refusal.code == "key_sleeps" { throw waitingError(refusal.message) }
            throw APIError(refusal.status, type: "permission_error", code: refusal.code, refusal.message)
        default:
            throw APIError(
                403, type: "permission_error", code: "key_revoked", "the API key that created the batch is no longer valid")
        }
    }

    private func waitingError(_ message: String) -> APIError {
        APIError(503, type: "server_error", code: BatchLineOutcome.waitingForCreatorCode, message)
    }
}
