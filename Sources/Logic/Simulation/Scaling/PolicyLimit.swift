/// A limit on a figure of the nodes' own policy: `times` that of another policy, and `plus` more.
package struct PolicyLimit<Measure: Sendable & Equatable, Policy: Sendable & Equatable>: Sendable, Equatable {
    package let measure: Measure
    package let against: Policy
    package let times: Double
    package let plus: Double

    package init(_ measure: Measure, against: Policy, times: Double, plus: Double) {
        self.measure = measure
        self.against = against
        self.times = times
        self.plus = plus
    }

    /// - Parameter figure: that of the other policy.
    package func limit(beside figure: Double) -> Double { times * figure + plus }
}
