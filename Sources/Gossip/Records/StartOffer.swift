/// A site's offer to start a model that is not running. A start consumes the site's node-hours, so the site makes the final decision.
public struct StartOffer: Codable, Sendable, Equatable {
    public static let any = "*"
    public static let sitesAllowed = 64
    static let siteBytesAllowed = 190
    public static let secondsAllowed = 0.0...604_800.0
    /// The assumed startup time in seconds if none is known.
    public static let defaultSeconds = 600.0

    /// The other entry sites whose users may trigger a start; `*` for all.
    public var sites: [String]
    /// The expected time from start to first response.
    public var seconds: Double
    /// Whether `seconds` is a guess, neither measured nor configured.
    public var isGuess: Bool
    /// Whether the site keeps the model running and restarts it automatically.
    public var isKept: Bool

    public init(sites: [String], seconds: Double, isGuess: Bool = false, isKept: Bool = false) {
        self.sites = sites
        self.seconds = seconds
        self.isGuess = isGuess
        self.isKept = isKept
    }

    /// The startup time to report to others; nil if it is only a guess.
    public var knownSeconds: Double? { isGuess ? nil : seconds }

    private enum Key: String, CodingKey {
        case sites, seconds
        case isGuess = "guess"
        case isKept = "kept"
    }

    /// Decodes a peer's offer.
    ///
    /// - Throws: if there are too many sites, a name is too long, or the time is out of range.
    public init(from decoder: any Decoder) throws {
        let members = try decoder.container(keyedBy: Key.self)
        sites = try members.decode([String].self, forKey: .sites)
        seconds = try members.decode(Double.self, forKey: .seconds)
        isGuess = try members.decodeIfPresent(Bool.self, forKey: .isGuess) ?? false
        isKept = try members.decodeIfPresent(Bool.self, forKey: .isKept) ?? false
        guard sites.count <= Self.sitesAllowed, sites.allSatisfy({ $0.utf8.count <= Self.siteBytesAllowed }),
            Self.secondsAllowed.contains(seconds)
        else {
            throw DecodingError.dataCorruptedError(
                forKey: .sites, in: members, debugDescription: "invalid start offer")
        }
    }

    public func encode(to encoder: any Encoder) throws {
        var members = encoder.container(keyedBy: Key.self)
        try members.encode(sites, forKey: .sites)
        try members.encode(seconds, forKey: .seconds)
        if isGuess { try members.encode(true, forKey: .isGuess) }
        if isKept { try members.encode(true, forKey: .isKept) }
    }

    /// Whether the offer covers users of another entry site.
    public func isFor(_ site: String) -> Bool { sites.contains(site) || sites.contains(Self.any) }
}
