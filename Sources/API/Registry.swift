import APITypes
import Base
import Dialects
import LocalModels
import Routing
import Storage
import Transport

/// The routes, metrics and stores that capabilities add to a node. Each capability registers once, before any port opens.
package struct Registry: Sendable {
    /// Answers a request for a stored resource that this node owns, whether it came from a client or through another node.
    package typealias ResourceHandler =
        @Sendable (StoredObjectQuery, StoredObjectID, StoredObjectRequester) async -> MeshResponse

    /// Routes of the API port, in the order of registration.
    package private(set) var routes: [Route] = []
    /// Routes of the mesh port.
    package var peerRoutes: [MeshRoute] = []
    /// Callbacks that add metrics to a scrape.
    package var metrics: [@Sendable (inout MetricsPage) async -> Void] = []
    /// The stores from which `/mesh/purge` deletes a user's data, in this order.
    package var personalData: [any PersonalStore] = []
    /// Callbacks that end what runs on behalf of a removed user, given the user's subject.
    package var userRemovals: [@Sendable (_ subject: String) async -> Void] = []
    /// Write-behind queues. Their backlog shows in `/metrics` and `/mesh/health`.
    package var databaseWriters: [any DatabaseWriter] = []
    package var resources: [StoredObjectKind: ResourceHandler] = [:]
    /// Nil if nothing runs responses in the background.
    package var backgroundRunner: (any BackgroundRunner)?
    package var variantKeeper: (any VariantKeeper)?
    /// Returns the tokens that each API key has used since midnight UTC, by its ID.
    package var tokensTodayByKey: @Sendable () async -> [String: Int] = { [:] }
    /// Readiness checks. Each returns why the node is not ready, or nil.
    package var readinessChecks: [@Sendable () -> String?] = []
    /// Callbacks that add to the node's own report in `/mesh/health`.
    package var healthReports: [@Sendable (inout NodeHealth) -> Void] = []
    /// Each returns problems that only this node's own `/mesh/health` shows.
    package var problems: [@Sendable () -> [NodeProblem]] = []
    package var replicas = ReplicaRegistry()

    package init() {}

    /// Adds a route to the API port and to `/openapi.json`. All methods of one path share the name, role and dialect of the first.
    ///
    /// - Parameters:
    ///   - name: the `route` label in metrics, and the stem of the `operationId`. Users rely on both.
    ///   - path: may hold one `{parameter}`, which matches slashes too.
    ///   - role: the lowest role that may call it; nil if it needs no token.
    ///   - dialect: the format of its errors.
    package mutating func route(
        _ name: String, _ method: HTTPMethod, _ path: String, role: Role?, dialect: Dialect = .openAI,
        handler: @escaping Route.Handler, _ description: @autoclosure @escaping @Sendable () -> OperationDescription
    ) {
        add(
            Route.Operation(method: method, handler: handler, description: description),
            to: Route(name, path, role: role, kind: RouteKind(dialect: dialect)))
    }

    /// Adds an inference route.
    ///
    /// - Parameter handler: nil forwards the request unchanged.
    package mutating func inference(_ route: InferenceRoute, _ path: String, handler: Route.Handler? = nil) {
        add(
            Route.Operation(method: .post, handler: handler, description: { route.description }),
            to: Route(route.metricLabel, path, role: .user, kind: RouteKind(route)))
    }

    private mutating func add(_ operation: Route.Operation, to route: Route) {
        if let index = routes.firstIndex(where: { $0.template == route.template }) {
            routes[index] = routes[index].adding(operation)
        } else {
            routes.append(route.adding(operation))
        }
    }
}

/// Something about a node of this site that its operator should correct.
package struct NodeProblem: Sendable {
    /// The name of its finding, in one word.
    package let name: String
    package let node: String
    package let what: String
    package let advice: String
    /// The models whose loss it explains, if they are lost. They then get no findings of their own.
    package let models: [String]
    /// The site of `node`, if that is another.
    package var site: String?
    package var separation = Separation.none

    /// The nodes whose absence it explains. They then get no findings of their own.
    package enum Separation: Sendable {
        case none, ofThatNode, ofAllOthers
        /// It explains only that the node's certificate has expired, which may pass.
        case expiry
    }

    package init(_ name: String, at node: String, _ what: String, advice: String, models: [String] = []) {
        self.models = models
        self.name = name
        self.node = node
        self.what = what
        self.advice = advice
    }
}

/// A store of personal data that can be purged by user.
package protocol PersonalStore: Sendable {
    /// The store's name in the response to a purge, such as `receipts`.
    var storeName: String { get }

    /// Whether requests come from its items, as from keys and batches. It is then also purged before the user's requests have ended.
    var isSourceOfRequests: Bool { get }

    /// Deletes all of a user's data.
    ///
    /// - Parameter user: the name as receipts and keys show it, in any letter case, or the exact subject.
    /// - Returns: the number of items deleted.
    func purge(user: String) async throws -> Int
}

extension PersonalStore {
    package var isSourceOfRequests: Bool { false }
}
