import Gossip
import Transport

/// What one poll has found out about a server and its models, by the server's names for them.
package struct ServerReading {
    package var models: [String: Observation] = [:]
    /// The state of models that the server does not list, and why.
    var unlistedState: ModelState
    var reason: String?
    /// Why the server did not answer.
    package var error: TransportError?
    /// Whether the server still listens, but says that it will answer no request.
    package var hasDeadEngine = false
    package var load = ServerLoad()
    /// The load of each model that has its own server behind this one.
    var loads: [String: ServerLoad] = [:]
    /// Whether the server spreads requests over servers of its own, and how many of those each model is known to have.
    var isCluster = false
    var serverCounts: [String: Int] = [:]
    /// Set if the server loads its models by itself.
    package var memory: ServerMemory?
    /// The server's list of models; nil if it gave none.
    package var listed: [ListedModel]?
    /// The models that have appeared or were replaced since the last poll.
    package var newModels: Set<String> = []
    /// Set if the server has answered 429, which says nothing about its models. 0 if it has named no wait.
    package var rateLimitSeconds: Int?
    package var accountRefusal: AccountRefusal?

    package init(unlistedState: ModelState, reason: String? = nil, error: TransportError? = nil) {
        self.unlistedState = unlistedState
        self.reason = reason
        self.error = error
    }

    /// Nil unless the response is a 429.
    init?(rateLimitedBy response: BufferedHTTPResponse) {
        guard response.status == 429 else { return nil }
        self.init(unlistedState: .failed, reason: "its server answers 429 to the node's polls")
        rateLimitSeconds = response.retryAfterSeconds ?? 0
    }

    /// For a response in place of a list of models.
    init(withoutList response: BufferedHTTPResponse) {
        let refusal = AccountRefusal(status: response.status, body: response.body)
        self.init(unlistedState: .failed, reason: refusal.map { "its server \($0.symptom)" })
        accountRefusal = refusal
    }

    /// Takes out the requests that the server has now, because no poll will show their end.
    package mutating func forgetRequests() {
        load.removeAllRequests()
        for name in loads.keys { loads[name]?.removeAllRequests() }
    }

    package func load(of model: String) -> ServerLoad { loads[model] ?? load }

    package func size(of model: String) -> ServerSize {
        let servers = isCluster ? serverCounts[model].map(Bounds.count) : 1
        return ServerSize(servers: servers, reportsMemory: load(of: model).memoryShare != nil)
    }

    package func hasOwnLoad(_ model: String) -> Bool { loads[model] != nil }

    package func observation(of model: String) -> Observation {
        models[model] ?? Observation(state: unlistedState, reason: reason)
    }

    /// Whether the server lists any model.
    package var isUp: Bool { !models.isEmpty }

    /// Whether new connections are refused or closed at once.
    package var hasStoppedListening: Bool { error?.code == .connectionLost || error?.code == .endOfStream }

    /// Takes a probe's request out of the loads, so that it does not count as use of a model.
    package mutating func discountProbe() {
        load.removeOneRequest()
        for name in loads.keys { loads[name]?.removeOneRequest() }
    }

    /// Changes the observations under these names, or all.
    mutating func amend(_ names: [String]? = nil, _ change: (inout Observation) -> Void) {
        for name in names ?? Array(models.keys) {
            guard var observation = models[name] else { continue }
            change(&observation)
            models[name] = observation
        }
    }
}

/// What bounds the requests that a model can run at one address.
package struct ServerSize: Sendable {
    /// Nil for a cluster of unknown size.
    package var servers: Int? = 1
    /// Whether they report their KV memory, which then limits the requests.
    package var reportsMemory = false

    package static let single = ServerSize()
}
