import Gossip
import Selection

/// What one poll of a server showed of one model.
package struct Observation: Sendable, Equatable {
    /// How long a model stays `failed` at least, before it is tried again.
    package static let failedRetrySeconds = 30

    package var state: ModelState
    package var slots: Int?
    package var contextTokens: Int?
    package var abilities = Abilities()
    package var location = ModelLocation.atServer
    /// Whether the server loads the model on demand; it may be unloaded now or later.
    package var loadsOnRequest = false
    /// Whether a start in progress can no longer succeed.
    package var endsStart = false
    package var engine: String?
    package var engineVersion: String?
    package var repository: String?
    package var revision: String?
    package var dtype: String?
    package var evidence = WeightsEvidence()
    package var etaSeconds: Double?
    package var walltimeRemainingSeconds: Double?
    /// The scheduler's explanation of the state.
    package var reason: String?
    /// The names of the LoRA adapters that the server lists for the model.
    package var adapters: [String] = []
    /// Changes when the server gets another model under this name; nil if the server has not listed it.
    package var edition: String?
    /// False while a request would have to load the model or wake it.
    package var isInMemory = true
    /// The base model of a LoRA adapter.
    package var base: String?
    /// The path or name of its weights at the server.
    package var weights: String?
    package var probe: ProbeResults?

    package init(state: ModelState, etaSeconds: Double? = nil, reason: String? = nil) {
        self.state = state
        self.etaSeconds = etaSeconds
        self.reason = reason
    }

    /// The same, with the server's numbers within their bounds.
    package var bounded: Observation {
        var bounded = self
        bounded.slots = slots.map(Bounds.count)
        bounded.contextTokens = contextTokens.map(Bounds.tokens)
        bounded.etaSeconds = etaSeconds.map(Bounds.seconds)
        bounded.walltimeRemainingSeconds = walltimeRemainingSeconds.map(Bounds.seconds)
        return bounded
    }
}

/// The capabilities that a server has shown a model to have or to lack. One in neither set is unknown.
package struct Abilities: Sendable, Equatable {
    package private(set) var has: Capabilities = []
    package private(set) var lacks: Capabilities = []

    package init() {}

    /// - Parameter showsCapability: nil if unknown.
    package mutating func record(_ capability: Capabilities, _ showsCapability: Bool?) {
        guard let showsCapability else { return }
        forget(capability)
        if showsCapability { has.formUnion(capability) } else { lacks.formUnion(capability) }
    }

    package mutating func forget(_ capability: Capabilities) {
        has.subtract(capability)
        lacks.subtract(capability)
    }

    package mutating func add(_ other: Abilities) {
        record(other.has, true)
        record(other.lacks, false)
    }

    /// Keeps what is known of both.
    package mutating func restrict(to other: Abilities) {
        has.formIntersection(other.has)
        lacks.formIntersection(other.lacks)
    }
}
