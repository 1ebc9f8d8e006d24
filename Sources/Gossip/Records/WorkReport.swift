/// The prompts that wait at a model's servers, and how fast they read.
public struct WorkReport: Codable, Sendable, Equatable {
    /// The largest number in a report.
    public static let maxNumber = 999_999_999

    /// What a node assumes of another that reports no work.
    public static let idle = WorkReport(servers: 1, leastTokens: 0, otherTokens: 0)

    public let servers: Int
    /// The tokens that the server with the least work has yet to read, and the mean of the other servers.
    public let leastTokens: Double
    public let otherTokens: Double
    /// One server's prompt tokens per second; nil until it is measured.
    public let readingSpeed: Double?

    /// Bounds the numbers and rounds them up. A speed of 0 is unknown.
    public init(servers: Int, leastTokens: Double, otherTokens: Double, readingSpeed: Double? = nil) {
        func bounded(_ number: Double) -> Double { number > 0 ? min(number.rounded(.up), Double(Self.maxNumber)) : 0 }
        self.servers = max(Bounds.count(servers), 1)
        self.leastTokens = bounded(leastTokens)
        self.otherTokens = bounded(otherTokens)
        self.readingSpeed = readingSpeed.flatMap { $0 > 0 ? bounded($0) : nil }
    }

    public init(from decoder: any Decoder) throws {
        let fields = try decoder.container(keyedBy: CodingKeys.self)
        self.init(
            servers: try fields.decode(Int.self, forKey: .servers),
            leastTokens: try fields.decode(Double.self, forKey: .leastTokens),
            otherTokens: try fields.decode(Double.self, forKey: .otherTokens),
            readingSpeed: try fields.decodeIfPresent(Double.self, forKey: .readingSpeed))
    }
}
