/// Follows a shortage over time. It is acted on once it has lasted, and members that do not act on it are passed over.
package struct ShortageWatch: Sendable {
    private var since: Double?
    /// The sites that were chosen and have added nothing.
    private var passedOver: Set<String> = []

    package init() {}

    /// - Returns: how many servers each member is to add now; empty if none.
    package mutating func additions(in plan: FederationPlan, delaySeconds: Double) -> [Int] {
        let added = plan.additions(ignoring: plan.set { passedOver.contains($0.site) })
        guard added.contains(where: { $0 > 0 }) else {
            self = ShortageWatch()
            return []
        }
        // The calendar may have been set back.
        let began = min(since ?? plan.now, plan.now)
        let lasted = plan.now - began
        since = began
        if lasted >= delaySeconds + Thresholds.turnSeconds {
            passedOver.formUnion(added.indices.filter { added[$0] > 0 }.map { plan.members[$0].site })
            since = plan.now - delaySeconds
        }
        return lasted >= delaySeconds ? added : []
    }
}
