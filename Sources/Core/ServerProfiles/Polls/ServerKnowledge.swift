import Base
import Dialects
import Synchronization

/// What polls have found out about a server since it came up. Its pollers and all requests share it.
package final class ServerKnowledge: Sendable {
    /// What is read once about a model, and again when it is replaced.
    package struct ModelFacts: Sendable {
        let edition: String?
        /// Nil until they have been detected.
        package var abilities: Abilities?
        /// The context length, if the server does not list it.
        package var contextTokens: Int?
        /// The digest of the weights' file, if the server does not list it.
        var digest: String?
        package var probe = ProbeSchedule()
        package var vector = VectorCheck()
    }

    private struct State {
        var profile: (any ServerProfile)?
        var requestNames: [String: String] = [:]
        var models: [String: ModelFacts] = [:]
    }

    private let state = Locked(State())
    private let isPreparationNeeded = Atomic(false)
    private let hasSlept = Atomic(false)
    /// Whether one of its models is being probed.
    package let isBeingProbed = Atomic(false)
    /// One bit for each `TranslatableRequest`, and `routesKnown`.
    private let routeBits = Atomic<UInt8>(0)
    private static let routesKnown: UInt8 = 1 << 7

    package init() {}

    /// The kind that the server last was. Like `requestName`, it outlasts an outage, for the requests that are on their way.
    package var profile: (any ServerProfile)? { state.withLock { $0.profile } }

    /// Whether the profile has a `RequestGuard`, or any model a `requestName`.
    package var preparesRequests: Bool { isPreparationNeeded.load(ordering: .relaxed) }

    /// The name that requests for a model must have, if that is another one.
    package func requestName(of model: String) -> String? {
        preparesRequests ? state.withLock { $0.requestNames[model] } : nil
    }

    func learn(_ profile: any ServerProfile, requestNames: [String: String]) {
        state.withLock { state in
            state.profile = profile
            state.requestNames = requestNames
            isPreparationNeeded.store(profile.requestGuard != nil || !requestNames.isEmpty, ordering: .relaxed)
        }
    }

    /// Forgets the models that were removed or replaced.
    ///
    /// - Returns: those of which nothing is known now.
    func keepFacts(of listed: [String: Observation]) -> Set<String> {
        state.withLock { state in
            state.models = state.models.filter { listed[$0.key]?.edition == $0.value.edition }
            let new = listed.filter { state.models[$0.key] == nil }
            for (name, observation) in new { state.models[name] = ModelFacts(edition: observation.edition) }
            return Set(new.keys)
        }
    }

    package func facts(of model: String) -> ModelFacts? { state.withLock { $0.models[model] } }

    /// Does nothing for a model that the server does not list.
    package func amendFacts(of model: String, _ change: (inout ModelFacts) -> Void) {
        state.withLock { state in
            guard var facts = state.models[model] else { return }
            change(&facts)
            state.models[model] = facts
        }
    }

    var knowsRoutes: Bool { routeBits.load(ordering: .relaxed) & Self.routesKnown != 0 }

    /// Whether the server takes such requests untranslated.
    package func hasRoute(for request: TranslatableRequest) -> Bool {
        routeBits.load(ordering: .relaxed) & 1 << request.rawValue != 0
    }

    package func learn(routes: [TranslatableRequest]) {
        routeBits.store(routes.reduce(Self.routesKnown) { $0 | 1 << $1.rawValue }, ordering: .relaxed)
    }

    /// Whether the server has ever been seen to unload its weights when idle.
    func sleepsWhenIdle(isSleeping: Bool) -> Bool {
        if isSleeping { hasSlept.store(true, ordering: .relaxed) }
        return hasSlept.load(ordering: .relaxed)
    }

    /// Call this when the server goes down, because a different one may replace it.
    package func forget() {
        routeBits.store(0, ordering: .relaxed)
        state.withLock { $0.models = [:] }
    }
}
