import Base
import Gossip
import LocalModels
import Scaling
import Selection
import Transport

extension MeshPort {
    /// - Parameter link: the link with the peer's federation, if that is another one.
    func start(_ exchange: HTTPExchange, _ peer: NodeID, link: LinkedFederation? = nil) async {
        guard let name = exchange.text(named: "meshnode-model"), let model = models.current[name],
            model.variant.policy != "local" || isFromReplica(exchange, peer), link?.offers(model.variant) != false
        else {
            return await refuse(exchange, nil, "no_such_model")
        }
        guard case .admitted(let user) = await admit(exchange, to: model, from: peer, link: link) else { return }
        let inFlight = exchange.inFlight
        inFlight.begin(user: user, model: model.id, from: peer, startedAt: exchange.startedAt)
        defer { inFlight.end() }
        if isBlocked(inFlight), let block = inFlight.endingBlock { return await refuse(exchange, block, model) }
        if state.view.mesh[state.me]?.identity?.draining == true { return await refuse(exchange, model, "draining") }
        let site = peer.siteName == state.me.site ? nil : peer.siteName
        let priority = exchange.text(named: "meshnode-priority").flatMap(Priority.init) ?? .interactive
        switch model.start(for: site, user?.identity, priority: priority) {
        case .starting(let seconds):
            let eta = seconds.map { "\(Int($0))" } ?? "null"
            await exchange.respond(
                status: 202, contentType: "application/json", body: #"{"state":"starting","etaSeconds":\#(eta)}"#)
        case .refused(let reason):
            refusals(peer, "a start of the model \(model.id): \(reason)")
            await sendError(exchange, 409, "not_started", reason)
        }
    }
}
