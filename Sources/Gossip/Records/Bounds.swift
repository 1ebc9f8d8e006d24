/// Limits on the numbers that servers and peers report. They are applied where a number enters, so that no later sum or conversion overflows.
public enum Bounds {
    /// Slots and requests.
    public static func count(_ value: Int) -> Int { min(max(value, 0), 999_999) }

    public static func tokens(_ value: Int) -> Int { min(max(value, 0), 1 << 40) }

    /// Times, and rates per second.
    public static func seconds(_ value: Double) -> Double { value.isNaN ? 0 : min(max(value, 0), 1e9) }

    /// Seconds since 1970.
    public static func moment(_ value: Double) -> Double { value.isNaN ? 0 : min(max(value, 0), 1e11) }
}

extension ModelLoad {
    /// Decodes a peer's load.
    public init(from decoder: any Decoder) throws {
        enum Key: CodingKey {
            case id, slots, running, waiting, tokensPerSecond, queueSeconds, timeToFirstTokenSeconds,
                walltimeRemainingSeconds, servers, work, waitCause
        }
        let container = try decoder.container(keyedBy: Key.self)
        func count(_ key: Key) throws -> Int { Bounds.count(try container.decode(Int.self, forKey: key)) }
        func number(_ key: Key) throws -> Double? {
            try container.decodeIfPresent(Double.self, forKey: key).map(Bounds.seconds)
        }
        self.init(
            id: try container.decode(String.self, forKey: .id), slots: try count(.slots), running: try count(.running),
            waiting: try count(.waiting), tokensPerSecond: try number(.tokensPerSecond),
            queueSeconds: try number(.queueSeconds),
            timeToFirstTokenSeconds: try number(.timeToFirstTokenSeconds),
            walltimeRemainingSeconds: try number(.walltimeRemainingSeconds))
        servers = try container.decodeIfPresent(ServerReport.self, forKey: .servers)
        work = try container.decodeIfPresent(WorkReport.self, forKey: .work)
        // A newer node may know more causes.
        waitCause = try container.decodeIfPresent(String.self, forKey: .waitCause).flatMap(WaitCause.init)
    }
}
