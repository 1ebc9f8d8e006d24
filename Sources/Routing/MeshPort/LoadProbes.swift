import Base
import Gossip
import Transport

extension MeshPort {
    /// Where a peer asks for the load of a model. The request's body is the model's id, the response's a `LoadReport`.
    static let loadPath: StaticString = "/meshnode/v1/load"

    func answerProbe(_ exchange: HTTPExchange) async {
        do throws(HTTPSyntaxError) {
            let id = try await exchange.readBody(limit: 1024)
            guard let model = models.current[String(decoding: exchange.headBytes[id], as: UTF8.self)] else {
                return await answer(exchange, 404, "no_such_model", "this node does not have that model")
            }
            await exchange.respond(
                status: 200, contentType: "text/plain", body: Self.report(model).text.description)
        } catch { await answer(exchange, error.status, "bad_body", error.reason) }
    }
}

extension Router {
    private static let probeTimeoutNanoseconds: UInt64 = 2_000_000_000

    /// Asks candidates for their load, without waiting for the answers.
    ///
    /// - Parameter claimed: as `Choice.claimProbes` returns them.
    func probe(_ claimed: UInt64, of routes: ModelRoutes, from context: WorkerContext) {
        Field.forEach(in: claimed) { index in
            guard case .peer(let upstream) = routes.targets[index] else { return }
            let candidate = routes.candidates[index]
            context.spawn { context in
                let answer = try? await context.pool.request(
                    upstream, method: "POST", target: MeshPort.loadPath.description, body: Array(candidate.variant.id.utf8),
                    limit: 1024, deadline: context.loop.now &+ Self.probeTimeoutNanoseconds,
                    checkPeer: { (stream) throws(TransportError) in try self.checkPeer(stream, is: candidate.node) })
                guard let report = answer?.body.withUnsafeBytes({ LoadReport($0) }) else { return }
                candidate.load.probeAnswered(
                    slots: report.slots, running: report.running, waiting: report.waiting, now: context.loop.now)
                self.counters.probes.increment()
            }
        }
    }
}
