import Base
import Gossip
import LocalModels
import Transport

/// The outcome of a gossip exchange that a peer started.
public enum GossipResponse: Sendable {
    /// The encoded reply; empty for a bare `ack` on the short path.
    case reply([UInt8])
    /// The message is malformed.
    case notUnderstood
    /// The peer is over its budget or has a low score. It gets a minimal 429 and is disconnected, so a retry costs it a handshake.
    case unanswered
}

extension MeshPort {
    func exchangeGossip(_ exchange: HTTPExchange, _ peer: NodeID) async {
        let message: [UInt8]
        do throws(HTTPSyntaxError) {
            let range = try await exchange.readBody(limit: WireLimits.messageBytes)
            message = Array(exchange.headBytes[range])
        } catch { return await sendError(exchange, error.status, "bad_body", error.reason) }
        let isShort = exchange.withPath { MeshWire.equal($0, MeshWire.shortGossipPath) }
        switch await gossip(peer, message, isShort) {
        case .reply(let bytes): await exchange.respondTersely(bytes)
        case .notUnderstood:
            exchange.closesAfter = true
            await exchange.respondTersely([], status: 400)
        case .unanswered:
            exchange.closesAfter = true
            await exchange.respondTersely([], status: 429)
        }
    }

    func serveLoadProbe(_ exchange: HTTPExchange) async {
        do throws(HTTPSyntaxError) {
            let id = try await exchange.readBody(limit: 1024)
            guard let model = models.current[String(decoding: exchange.headBytes[id], as: UTF8.self)] else {
                return await sendError(exchange, 404, "no_such_model", "this node does not have that model")
            }
            var text = LoadReport(of: model).text.description
            if let work = model.gate.workReport { text += "\n\(work.text)" }
            await exchange.respond(status: 200, contentType: "text/plain", body: text)
        } catch { await sendError(exchange, error.status, "bad_body", error.reason) }
    }
}
