import Scaling
import Selection

/// Determines which requests are served first when not all can run at once.
public enum Priority: String, Sendable, CaseIterable {
    /// A user is waiting for the response.
    case interactive
    /// No user is waiting: bulk work, and requests with `service_tier: "flex"`.
    case batch

    /// Who asks, if it is a user of this site.
    package var requester: Requester { self == .batch ? .batch : .own }
}

/// What a gate remembers of a request while it has a slot.
public struct Entrant: Sendable {
    /// Whether it gives way to the site's own users.
    public var isGuest: Bool
    /// The tokens that a server reads before it answers; 0 if the request generates no text.
    public var promptTokens: Int

    public init(isGuest: Bool = false, promptTokens: Int = 0) {
        self.isGuest = isGuest
        self.promptTokens = promptTokens
    }
}

/// The request metadata that a gate uses for admission. It contains nothing of the body.
public struct AdmissionRequest: Sendable {
    public var priority: Priority
    /// The entry site and the user at that site, hashed with `key`.
    public var entry: UInt64
    public var user: UInt64
    /// The project, if it has a weight of its own; otherwise 0.
    var project: UInt64 = 0
    /// What a token counts in the turns of the site, and of the project. A higher weight makes it count less.
    var prices = (site: 1.0, project: 1.0)
    /// Whether it gives way to the site's own users.
    public var isGuest = false
    /// Expected number of tokens, prompt and response together.
    public var tokens: Int
    /// When the client stops waiting for a response, in monotonic nanoseconds.
    public var deadline: UInt64
    public var patience = Patience.ordinary
    /// If false, it waits only for a server to begin it, and is rejected if it has no slot.
    public var waitsForSlot = true
    /// As in `Entrant`.
    public var promptTokens = 0

    var entrant: Entrant { Entrant(isGuest: isGuest, promptTokens: promptTokens) }

    public init(
        priority: Priority = .interactive, entry: UInt64 = 0, user: UInt64 = 0, tokens: Int = 0, deadline: UInt64 = .max
    ) {
        self.priority = priority
        self.entry = entry
        self.user = user
        self.tokens = tokens
        self.deadline = deadline
    }

    /// Hashes a name. The seed differs in each process, so a user cannot choose a name that shares another user's turn.
    public static func key(_ name: String) -> UInt64 {
        var hasher = Hasher()
        hasher.combine(name)
        return UInt64(bitPattern: Int64(hasher.finalize()))
    }
}

extension AdmissionRequest {
    public mutating func weigh(site: String, project name: String?, by weights: QueueWeights) {
        func price(_ weight: Double?, among all: [String: Double]) -> Double {
            max(all.values.max() ?? 1, 1) / (weight ?? 1)
        }
        let weight = name.flatMap { weights.projects[$0] }
        if let name, weight != nil { project = Self.key(name) }
        prices = (price(weights.sites[site], among: weights.sites), price(weight, among: weights.projects))
    }
}
