/// A site's offer to start a model that is not running. A start consumes the site's node-hours, so the site makes the final decision.
public struct StartOffer: Codable, Sendable, Equatable {
    public static let any = "*"
    public static let maxSites = 64
    public static let maxSiteBytes = 190
    public static let secondsRange = 0.0...604_800.0
    /// The assumed startup time in seconds if none is known.
    public static let defaultSeconds = 600.0

    /// The other entry sites whose users may trigger a start. `*` means all of this federation, and `FEDERATION:*` all of a linked one.
    public var sites: [String]
    /// Whether a start only loads the model at a running server. That causes no job, so linked sites may trigger it too.
    public var isLoadOnly = false
    /// Their users must be in one of these groups, if there are any.
    public var groups: [String] = []
    /// The expected time from start to first response.
    public var seconds: Double
    /// Whether `seconds` is a guess, neither measured nor configured.
    public var isGuess: Bool
    /// Whether the site keeps the model running and restarts it automatically.
    public var isKept: Bool
    /// How long the models that would have to make room take to load again. Their users would wait for that.
    public var displacedSeconds = 0.0

    public init(sites: [String], seconds: Double, isGuess: Bool = false, isKept: Bool = false) {
        self.sites = sites
        self.seconds = seconds
        self.isGuess = isGuess
        self.isKept = isKept
    }

    /// The startup time to report to others; nil if it is only a guess.
    public var knownSeconds: Double? { isGuess ? nil : seconds }

    /// The waiting that a start causes, in whole minutes. The site with the least is asked.
    public var costMinutes: Int { Int((seconds + displacedSeconds) / 60) }

    private enum Key: String, CodingKey {
        case sites, groups, seconds, displacedSeconds
        case isGuess = "guess"
        case isKept = "kept"
        case isLoadOnly = "loadOnly"
    }

    /// Decodes a peer's offer.
    ///
    /// - Throws: if there are too many sites, a name is too long, or a time is out of range.
    public init(from decoder: any Decoder) throws {
        let container = try decoder.container(keyedBy: Key.self)
        sites = try container.decode([String].self, forKey: .sites)
        groups = Array(try container.decodeIfPresent([String].self, forKey: .groups)?.prefix(Self.maxSites) ?? [])
        seconds = try container.decode(Double.self, forKey: .seconds)
        isGuess = try container.decodeIfPresent(Bool.self, forKey: .isGuess) ?? false
        isKept = try container.decodeIfPresent(Bool.self, forKey: .isKept) ?? false
        isLoadOnly = try container.decodeIfPresent(Bool.self, forKey: .isLoadOnly) ?? false
        displacedSeconds = try container.decodeIfPresent(Double.self, forKey: .displacedSeconds) ?? 0
        guard sites.count <= Self.maxSites, sites.allSatisfy({ $0.utf8.count <= Self.maxSiteBytes }),
            Self.secondsRange.contains(seconds), Self.secondsRange.contains(displacedSeconds)
        else {
            throw DecodingError.dataCorruptedError(
                forKey: .sites, in: container, debugDescription: "invalid start offer")
        }
    }

    public func encode(to encoder: any Encoder) throws {
        var container = encoder.container(keyedBy: Key.self)
        try container.encode(sites, forKey: .sites)
        if !groups.isEmpty { try container.encode(groups, forKey: .groups) }
        try container.encode(seconds, forKey: .seconds)
        if isGuess { try container.encode(true, forKey: .isGuess) }
        if isKept { try container.encode(true, forKey: .isKept) }
        if isLoadOnly { try container.encode(true, forKey: .isLoadOnly) }
        if displacedSeconds > 0 { try container.encode(displacedSeconds, forKey: .displacedSeconds) }
    }

    /// Whether the offer covers users of another entry site.
    public func isFor(_ site: String) -> Bool {
        if isLoadOnly || sites.contains(site) { return true }
        guard let colon = site.utf8.firstIndex(of: UInt8(ascii: ":")) else { return sites.contains(Self.any) }
        return sites.contains("\(site[..<colon]):\(Self.any)")
    }

    /// The offer as a linked federation gets it: with its sites alone, by the names that they have there.
    public func exported(to federation: String) -> StartOffer {
        let prefix = "\(federation):"
        var offer = self
        offer.sites =
            isLoadOnly ? [Self.any] : sites.filter { $0.hasPrefix(prefix) }.map { String($0.dropFirst(prefix.count)) }
        return offer
    }
}

/// A site's consent, in its signed catalog, that nodes of other sites submit a model's requests to its Globus Compute endpoint
/// themselves while none of its own nodes can be reached.
public struct DirectOffer: Codable, Sendable, Hashable {
    /// The sites whose nodes may submit. The endpoint's owner has mapped their client identities.
    public var entrySites: [String]
    /// How long after the site's node was last heard from the rules in this catalog may still be applied.
    public var maxAgeSeconds: Double
    /// UUIDs of endpoint and function.
    public var endpoint: String
    public var function: String
    /// The payload format that the function accepts: `meshnode`.
    public var style: String
    /// Where the function finds its inference server, a JSON object.
    public var server: String
    /// The model's name on the inference server.
    public var upstreamModel: String
    /// `user_endpoint_config`, a JSON object.
    public var endpointConfig: String?
    /// `resource_specification` and `user_runtime`, JSON objects.
    public var resourceSpecification: String?
    public var userRuntime: String?
    /// Maximum time from a task's submission to its completion.
    public var deadlineSeconds: Double
    /// How long a task may take to reach an idle worker; nil for the default.
    public var startSeconds: Double?
    /// Concurrent requests that the site expects from one entry node.
    public var slots: Int

    public init(
        entrySites: [String], maxAgeSeconds: Double, endpoint: String, function: String, style: String, server: String,
        upstreamModel: String, endpointConfig: String? = nil, resourceSpecification: String? = nil,
        userRuntime: String? = nil, deadlineSeconds: Double = 3600, slots: Int
    ) {
        self.resourceSpecification = resourceSpecification
        self.userRuntime = userRuntime
        self.deadlineSeconds = deadlineSeconds
        self.entrySites = entrySites
        self.maxAgeSeconds = maxAgeSeconds
        self.endpoint = endpoint
        self.function = function
        self.style = style
        self.server = server
        self.upstreamModel = upstreamModel
        self.endpointConfig = endpointConfig
        self.slots = slots
    }
}
