import APITypes
import Base
import CLinux
import Gossip
import LocalModels
import OperatingSystem
import Routing
import Storage
import Synchronization
import Transport

/// The services that all routes share: authentication, access rules, and passing inference requests to the router.
package final class NodeAPI: Sendable {
    /// Settings that are fixed while the node runs.
    package struct Settings: Sendable {
        package var federation: String
        package var software: String
        /// The API's URL at the start.
        let apiURL: String
        /// Maximum size of an inference request's body, in bytes.
        package var bodyLimit: Int
        /// Whether a response is stored unless its request says `store: false`.
        package var storesResponsesByDefault = false
        /// What this node was called before it joined its federation.
        package var formerNames: [NodeID] = []
        /// The policy on where the data of this node's users may be sent.
        package var data: DataPolicy
        package var forwardedHeaders = HeaderForwarding()
        /// Seconds since 1970.
        package let startedAt = wallSeconds()

        package init(federation: String, software: String, apiURL: String, bodyLimit: Int, data: DataPolicy) {
            self.federation = federation
            self.software = software
            self.apiURL = apiURL
            self.bodyLimit = bodyLimit
            self.data = data
        }
    }

    /// The ways in which callers authenticate.
    package struct Identification: Sendable {
        package var authenticator: any Authenticator
        package var keys: KeyStore?
        /// The Globus login settings; nil if Globus login is not configured.
        package var login: LoginInfo?
        package var issuers: [OfferedIssuer] = []
        /// The logins that a browser can use.
        package var webLogins: [OfferedLogin] = []
        /// Whether an address belongs to a trusted proxy, whose `X-Forwarded-For` is honored.
        var isProxy: @Sendable (SocketAddress) -> Bool = { _ in false }

        package init(
            authenticator: any Authenticator, keys: KeyStore? = nil, login: LoginInfo? = nil, issuers: [OfferedIssuer] = [],
            isProxy: @escaping @Sendable (SocketAddress) -> Bool = { _ in false }
        ) {
            self.authenticator = authenticator
            self.keys = keys
            self.login = login
            self.issuers = issuers
            self.isProxy = isProxy
        }
    }

    /// Capabilities reach it only through the inference routes, which apply the terms of a request.
    let router: Router
    package let meshState: MeshState
    package let recorder: RequestRecorder
    package let peers: PeerClient
    package let waiting: WaitingRequests
    /// Nil unless the node has the site's secret.
    package let replicas: Replicas?
    package let settings: Settings
    let hasDataPolicy: Bool
    package let authenticator: any Authenticator
    package let keys: KeyStore?
    package let login: LoginInfo?
    package let issuers: [OfferedIssuer]
    package let webLogins: [OfferedLogin]
    let isProxy: @Sendable (SocketAddress) -> Bool
    package let readiness: Readiness
    package let memory: MemoryBudget
    /// The store for responses; nil if storing them is disabled.
    package let responses: ResponseStore?
    /// The cache for retried requests; nil if `Idempotency-Key` is configured to be ignored.
    package let idempotency: IdempotentRequests?
    package let audit: AuditLog?
    package let log: Logger
    /// This node's name in `X-Mesh-Entry`.
    package let entry: String
    /// The access rules; replaced by a reload.
    package let policy = Snapshot(EntryPolicy())
    /// The value of `url`; replaced by a reload.
    package let advertisedURL: Snapshot<String>
    /// The roots of a node that certifies its own API port.
    package let roots: Snapshot<[OfferedRoot]>
    /// The keys that may name end users; replaced by a reload.
    package let endUserKeys = EndUserKeys()
    /// The routes, metrics and stores that the capabilities have registered; empty until the `APIServer` exists.
    package let registry = Snapshot(Registry())
    /// Whether the operator offers the users' page; replaced by a reload.
    package let servesUserPage = Snapshot(false)
    /// The limit of a table's rows, which the users' page checks before it reads a workbook. Nil if this node has no batches.
    package let maxTableRows = Snapshot<Int?>(nil)
    package let callbackCounters = CallbackCounters()
    package let events = EventBuffer(firstID: mesh_realtime_ns() / 1000)
    /// The number of in-flight client requests.
    package let inFlight = Atomic<Int>(0)
    let onRefusal: @Sendable (RefusedRequest) -> Void

    /// - Parameter onRefusal: called for each inference request that fails before it is routed, and so leaves no record.
    package init(
        _ settings: Settings, _ identification: Identification, path: RequestPath, memory: MemoryBudget,
        expectsOthers: Bool = false, roots: Snapshot<[OfferedRoot]> = Snapshot([]),
        responses: ResponseStore? = nil, idempotency: IdempotentRequests? = nil, audit: AuditLog? = nil,
        replicas: Replicas? = nil, log: Logger,
        onRefusal: @escaping @Sendable (RefusedRequest) -> Void = { _ in }
    ) {
        self.settings = settings
        self.replicas = replicas
        self.responses = responses
        self.idempotency = idempotency
        (self.audit, self.log, self.onRefusal) = (audit, log, onRefusal)
        (authenticator, keys, login) = (identification.authenticator, identification.keys, identification.login)
        (issuers, webLogins, isProxy) = (identification.issuers, identification.webLogins, identification.isProxy)
        router = path.router
        meshState = path.state
        recorder = path.recorder
        peers = path.peers
        waiting = path.waiting
        self.memory = memory
        self.roots = roots
        advertisedURL = Snapshot(settings.apiURL)
        hasDataPolicy = settings.data != .none
        readiness = Readiness(meshState: meshState, expectsOthers: expectsOthers)
        entry = "\(meshState.me.site)/\(meshState.me.node)"
        waiting.checkTerms(with: self)
    }

    /// The API's URL as clients see it, without a trailing slash.
    package var url: String { advertisedURL.current }
    package var rules: [NamedRule] { policy.current.rules }
    package var projects: ProjectList? { policy.current.projects }
    package var clusters: [String: String] { policy.current.clusters }
    package var inFlightCount: Int { inFlight.load(ordering: .relaxed) }

    /// Whether this node has or had a name. The IDs of its older objects have a former one.
    package func wasCalled(_ name: NodeID) -> Bool { name == meshState.me || settings.formerNames.contains(name) }

    /// The site that a client means. This site's former name still stands for it, unless another site has that name.
    func site(called name: String) -> String {
        guard settings.formerNames.contains(where: { $0.site == name }) else { return name }
        return meshState.view.mesh.nodes.contains { $0.id.siteName == name } ? name : meshState.me.site
    }

    /// Begins to act with the other replicas, if this node is one. The registry must be complete.
    package func joinReplicas() { replicas?.start(with: registry.current.replicas, readiness: readiness) }

    /// Why the node is not ready for requests; nil once it is.
    package var notReady: String? {
        registry.current.readinessChecks.lazy.compactMap { $0() }.first
            ?? (readiness.awaitsCatalogs ? "no other node has answered yet" : nil)
    }
}

/// An inference request that was rejected before routing. It has no accounting record.
package struct RefusedRequest: Sendable {
    package var requestID: String
    /// The caller's username; nil if unauthenticated.
    package var user: String?
    package var route: InferenceRoute
    /// The HTTP status sent to the client.
    package var status: Int
    /// Time from arrival to completion.
    package var milliseconds: Int
}

/// Counts of rejected callbacks.
package final class CallbackCounters: Sendable {
    /// Callbacks for tasks that have ended or were never created here.
    package let unknown = Atomic<Int>(0)
    /// Callbacks with a missing or wrong secret.
    package let refused = Atomic<Int>(0)
}

extension HTTPExchange {
    /// Answers a callback with an error, and closes its connection.
    package func refuse(_ status: Int, _ code: String, _ message: String) async {
        closesAfter = true
        let error = APIError(status, code: code, message)
        await respond(status: status, contentType: "application/json", body: error.body)
    }
}
