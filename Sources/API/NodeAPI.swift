import Base
import CLinux
import Gossip
import Host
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
        /// The API's URL as clients see it, without a trailing slash.
        package var apiURL: String
        /// Maximum size of an inference request's body, in bytes.
        package var bodyLimit: Int
        /// The policy on where the data of this node's users may be sent.
        package var data: DataPolicy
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

    package let router: Router
    package let settings: Settings
    let hasDataPolicy: Bool
    package let authenticator: any Authenticator
    package let keys: KeyStore?
    package let login: LoginInfo?
    package let issuers: [OfferedIssuer]
    let isProxy: @Sendable (SocketAddress) -> Bool
    package let readiness: Readiness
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
    /// The routes, metrics and stores that the capabilities have registered; empty until the `APIServer` exists.
    package let registry = Snapshot(Registry())
    package let callbackCounters = CallbackCounters()
    package let events = EventBuffer(firstID: mesh_realtime_ns() / 1000)
    /// The number of in-flight client requests.
    package let inFlight = Atomic<Int>(0)
    private let onRefusal: @Sendable (RefusedRequest) -> Void

    /// - Parameter onRefusal: called for each inference request that fails before it is routed, and so leaves no record.
    package init(
        _ settings: Settings, _ identification: Identification, router: Router, expectsOthers: Bool = false,
        responses: ResponseStore? = nil, idempotency: IdempotentRequests? = nil, audit: AuditLog? = nil, log: Logger,
        onRefusal: @escaping @Sendable (RefusedRequest) -> Void = { _ in }
    ) {
        (self.settings, self.router, self.responses, self.idempotency) = (settings, router, responses, idempotency)
        (self.audit, self.log, self.onRefusal) = (audit, log, onRefusal)
        (authenticator, keys, login) = (identification.authenticator, identification.keys, identification.login)
        (issuers, isProxy) = (identification.issuers, identification.isProxy)
        hasDataPolicy = settings.data != .none
        readiness = Readiness(router: router, expectsOthers: expectsOthers)
        entry = "\(router.me.site)/\(router.me.node)"
    }

    package var rules: [NamedRule] { policy.current.rules }
    package var projects: ProjectList? { policy.current.projects }
    package var clusters: [String: String] { policy.current.clusters }
    package var inFlightCount: Int { inFlight.load(ordering: .relaxed) }

    /// Why the node is not ready for requests; nil once it is.
    package var notReady: String? {
        registry.current.readinessChecks.lazy.compactMap { $0() }.first
            ?? (readiness.awaitsFirstView ? "no other node has answered yet" : nil)
    }

    /// Runs a client's inference request. Requests with the same `Idempotency-Key` share one run.
    package func run(_ call: HTTPCall, _ work: InferenceWork) async throws(APIError) {
        if try await !answerOnce(call, work) { try await infer(call, work) }
    }

    /// As above, for a request that is sent on as it is.
    @inline(__always)
    func run(_ call: HTTPCall, _ route: InferenceRoute) async throws(APIError) {
        if call.client.head.first(.idempotencyKey) != nil, try await answerOnce(call, InferenceWork(route: route)) { return }
        try await infer(call, route)
    }

    /// Runs an already authorized inference request that has no connection of its own, and always sends a response.
    package func answer(_ call: Call, _ work: InferenceWork) async {
        do throws(APIError) {
            try await infer(call, work)
        } catch {
            await error.send(call.sink, call.dialect) { call.fields($0) }
        }
        ended(call, work.route, isSecure: false)
    }

    private func infer(_ call: Call, _ work: InferenceWork) async throws(APIError) {
        if let run = work.run { try await run(call) } else { try await infer(call, work.route) }
    }

    /// Ends a finished inference request's trace, and reports it if it was rejected before routing.
    @inline(never)
    package func ended(_ call: Call, _ route: InferenceRoute, isSecure: Bool) {
        let now = call.worker.loop.now
        if router.isTracing {
            router.endTrace(
                call.trace, status: call.sink.status, isSecure: isSecure, now: now, requestID: call.id, route: route,
                user: call.caller?.name)
        }
        guard !call.isRouted, call.sink.status >= 400 else { return }
        onRefusal(
            RefusedRequest(
                requestID: call.requestID, user: call.caller?.name, route: route, status: call.sink.status,
                milliseconds: Int((now &- call.startedAt) / 1_000_000)))
    }

    /// Does nothing if the call already has a trace.
    @inline(never)
    func beginTrace(_ call: Call) {
        guard router.isTracing, call.trace == nil else { return }
        call.trace = router.beginTrace(call.client, requestID: call.id, startedAt: call.startedAt, on: call.worker)
    }
}

/// An inference request's route, and how it is run.
package struct InferenceWork: Sendable {
    package var route: InferenceRoute
    /// The handler for requests that must be modified before routing; nil forwards the request unchanged.
    package var run: (@Sendable (Call) async throws(APIError) -> Void)?

    package init(route: InferenceRoute, run: (@Sendable (Call) async throws(APIError) -> Void)? = nil) {
        self.route = route
        self.run = run
    }
}

/// Tracks whether a node that has just started has learned which models the other nodes serve.
package struct Readiness: Sendable {
    /// Maximum wait for other nodes. If none responds, this node serves the models that it knows of.
    package static let settlingNanoseconds: UInt64 = 5_000_000_000

    package let router: Router
    /// Whether addresses of other nodes are known.
    let expectsOthers: Bool
    package let startedAt = mesh_monotonic_ns()

    /// Whether the node has just started and lacks the catalogs of other nodes; for a few seconds at most.
    var awaitsFirstView: Bool {
        guard expectsOthers, mesh_monotonic_ns() &- startedAt < Self.settlingNanoseconds else { return false }
        let view = router.view
        return view.lacksCatalogs || !view.hasCatalog(ofOtherThan: router.me)
    }

    /// Whether the node knows of other nodes and has heard from none since it started.
    package var awaitsOthers: Bool {
        expectsOthers && !router.view.hasCatalog(ofOtherThan: router.me)
    }
}

extension Router {
    /// The models that this node runs itself.
    package var ownModels: [LocalModel] {
        let view = view
        return view.models.flatMap { id in
            (view.routes[id]?.targets ?? []).compactMap { if case .local(let model) = $0 { model } else { nil } }
        }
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
