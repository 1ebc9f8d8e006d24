import FoundationEssentials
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
    /// Any admitted user's request may start it, unless the site has configured `start`.
    package var startsForAnyone = false
    /// Whether a start in progress can no longer succeed.
    package var endsStart = false
    package var engine: String?
    package var engineVersion: String?
    package var repository: String?
    package var dtype: String?
    package var etaSeconds: Double?
    package var walltimeRemainingSeconds: Double?
    /// The scheduler's explanation of the state.
    package var reason: String?
    /// The names of the LoRA adapters that the server lists for the model.
    package var adapters: [String] = []

    package init(state: ModelState, etaSeconds: Double? = nil, reason: String? = nil) {
        (self.state, self.etaSeconds, self.reason) = (state, etaSeconds, reason)
    }

    /// The same, with the server's numbers within their bounds.
    var bounded: Observation {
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
        has.subtract(capability)
        lacks.subtract(capability)
        if showsCapability { has.formUnion(capability) } else { lacks.formUnion(capability) }
    }

    package mutating func add(_ other: Abilities) {
        record(other.has, true)
        record(other.lacks, false)
    }

    /// Keeps what is known of both.
    mutating func restrict(to other: Abilities) {
        has.formIntersection(other.has)
        lacks.formIntersection(other.lacks)
    }
}

/// The response of llama.cpp, or the simulated server, at `/props`.
package struct ServerProperties: Decodable, Equatable {
    package var slots: Int?
    /// Context length of one slot, in tokens.
    package var contextTokens: Int?
    /// Whether the server is a router, which loads and unloads several models, each with its own server.
    package var isRouter = false
    /// Whether the router loads a model on its first request.
    package var loadsOnRequest = false
    /// The most models that the router keeps loaded; 0 for any number.
    package var maxModels: Int?
    /// Whether the weights are unloaded until the next request.
    package var isSleeping = false
    /// Supported input modalities; nil if not reported.
    package var acceptsImages: Bool?
    package var acceptsAudio: Bool?
    /// Whether the chat template can call tools; nil if not reported.
    package var callsTools: Bool?

    private enum Key: String, CodingKey {
        case role, modalities
        case template = "chat_template_caps"
        case slots = "total_slots"
        case defaults = "default_generation_settings"
        case loadsOnRequest = "models_autoload"
        case maxModels = "max_instances"
        case isSleeping = "is_sleeping"
    }

    private struct Defaults: Decodable {
        var contextTokens: Int?
        enum CodingKeys: String, CodingKey { case contextTokens = "n_ctx" }
    }

    private struct Template: Decodable {
        var callsTools: Bool?
        enum CodingKeys: String, CodingKey { case callsTools = "supports_tool_calls" }
    }

    private struct Modalities: Decodable {
        var vision: Bool?
        var audio: Bool?
    }

    package init(from decoder: any Decoder) throws {
        let members = try decoder.container(keyedBy: Key.self)
        isRouter = (try? members.decode(String.self, forKey: .role)) == "router"
        // Routers that do not report this load on request by default.
        loadsOnRequest = isRouter && (try? members.decode(Bool.self, forKey: .loadsOnRequest)) ?? true
        maxModels = try? members.decode(Int.self, forKey: .maxModels)
        isSleeping = (try? members.decode(Bool.self, forKey: .isSleeping)) ?? false
        slots = (try? members.decode(Int.self, forKey: .slots)).flatMap { $0 > 0 ? $0 : nil }
        let context = (try? members.decode(Defaults.self, forKey: .defaults))?.contextTokens
        contextTokens = context.flatMap { $0 > 0 ? $0 : nil }
        let modalities = try? members.decode(Modalities.self, forKey: .modalities)
        acceptsImages = modalities?.vision
        acceptsAudio = modalities?.audio
        callsTools = (try? members.decode(Template.self, forKey: .template))?.callsTools
    }

    /// Parses the body; nil unless it is a JSON object.
    package init?(_ body: [UInt8]) {
        guard let read = try? JSONDecoder().decode(Self.self, from: Data(body)) else { return nil }
        self = read
    }

    /// Merges these properties into a model's observation.
    package func add(to observation: inout Observation) {
        observation.slots = slots
        if let contextTokens { observation.contextTokens = contextTokens }
        observation.abilities.record(.images, acceptsImages)
        observation.abilities.record(.audio, acceptsAudio)
        // With another template, the server falls back on a generic format.
        if callsTools == true { observation.abilities.record(.tools, true) }
    }
}
