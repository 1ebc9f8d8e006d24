import APITypes
import Base
import Dialects
import LocalModels
import Routing
import Selection
import Transport

extension ParsedRequest {
    /// Keeps the request from the sites whose probe has withdrawn what it needs, if another site can take it.
    @inline(never)
    func avoidUnreliableSites(of routes: ModelRoutes, in needs: inout RequestNeeds, _ call: Call, _ state: MeshState) {
        var wanted = needs.capabilities.intersection(routes.unreliable)
        if routes.unreliable.contains(.reasoning), asksToThink(call) { wanted.insert(.reasoning) }
        guard !wanted.isEmpty else { return }
        needs.reliable = state.reliablyOffered(wanted, at: routes, for: needs, now: call.worker.loop.now)
    }

    private func asksToThink(_ call: Call) -> Bool {
        guard route.generatesText, let parameters = InferenceBody.parameters(bytes(of: call), prompt: facts.scan.prompt)
        else { return false }
        return (try? WireJSON.parse(parameters)).flatMap { ThinkingWish($0).isOn } == true
    }
}
