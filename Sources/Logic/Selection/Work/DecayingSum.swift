/// A sum whose terms fade with their age.
struct DecayingSum {
    private let lifetimeSeconds: Double
    private(set) var value = 0.0

    init(lifetimeSeconds: Double) { self.lifetimeSeconds = lifetimeSeconds }

    mutating func add(_ term: Double) { value += term }

    mutating func reset() { value = 0 }

    /// - Parameter level: what the sum tends to meanwhile. With a level and no terms, it is a moving mean.
    mutating func advance(bySeconds seconds: Double, towards level: Double = 0) {
        value += (level - value) * seconds / (seconds + lifetimeSeconds)
    }
}
