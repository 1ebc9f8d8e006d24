import Gossip
import LocalModels
import Selection

extension LocalRunner {
    /// Checks a request's binding once it has its slot. The weights may have changed while it waited, or since its entry node last heard of them.
    @inline(never)
    func refusal(of binding: VariantBinding, by model: LocalModel) -> RoutingFailure? {
        let variant = model.variant
        // A server that has gone down may be back, and not be measured yet.
        let isUnmeasured = variant.evidence?.vector != nil && variant.state != .running
        guard isUnmeasured || binding.weights.compared(to: Weights(of: variant, at: state.me.siteName)) == .different else {
            return nil
        }
        return .stale("site \(state.me.site) does not run the variant \(binding.weights.id) of \(model.id) now")
    }
}
