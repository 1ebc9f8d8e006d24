import Base
import Selection

extension MeshState {
    /// Those of a request's capabilities that work well at some candidate that can take it now. For the others, any candidate has to do.
    package func reliablyOffered(_ wanted: Capabilities, at routes: ModelRoutes, for needs: RequestNeeds, now: UInt64)
        -> Capabilities
    {
        var needs = needs
        needs.blocks = blocks.current
        needs.nowSeconds = wallSeconds()
        policies.apply(to: &needs, model: routes.id)
        for (_, capability) in Capabilities.names where wanted.contains(capability) {
            needs.reliable.insert(capability)
            let isOffered = routes.candidates.contains { choice.exclusion(of: $0, for: needs, now: now) == nil }
            if !isOffered { needs.reliable.remove(capability) }
        }
        return needs.reliable
    }
}
