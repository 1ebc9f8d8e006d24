/// The mean of a level over time, in which the past fades with its age.
struct MovingMean {
    private let lifetimeSeconds: Double
    private(set) var value = 0.0

    init(lifetimeSeconds: Double) { self.lifetimeSeconds = lifetimeSeconds }

    /// - Parameter level: the level during that time.
    mutating func advance(bySeconds seconds: Double, towards level: Double) {
        value += (level - value) * seconds / (seconds + lifetimeSeconds)
    }
}
