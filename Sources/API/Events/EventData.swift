import Base
import Gossip
import Routing
import Storage

// What `data:` holds of each kind of event.

extension MeshChange {
    var event: (kind: EventKind, data: String) {
        switch self {
        case .node(let node, let before, let now, let isDraining):
            (
                .node,
                Self.data(node) {
                    $0.field("state", now?.rawValue)
                    $0.field("was", before?.rawValue)
                    $0.field("draining", isDraining)
                }
            )
        case .model(let id, let node, let before, let now):
            (
                .model,
                Self.data(node) {
                    $0.field("model", id)
                    $0.field("state", now?.rawValue)
                    $0.field("was", before?.rawValue)
                }
            )
        case .certificate(let node, let expires):
            (.certificate, Self.data(node) { $0.field("expires", Timestamp.text(seconds: expires)) })
        }
    }

    private static func data(_ node: NodeID, _ more: (inout JSONWriter) -> Void) -> String {
        JSONWriter.object {
            $0.field("at", Timestamp.now)
            $0.field("site", node.siteName)
            $0.field("node", node.node)
            more(&$0)
        }
    }
}

extension BatchJob {
    /// Whose it is, and what is asked in it, are its user's alone.
    func event(at keeper: NodeID) -> String {
        let (state, tally) = (state, tally)
        return JSONWriter.object {
            $0.field("at", Timestamp.now)
            $0.field("site", keeper.siteName)
            $0.field("node", keeper.node)
            $0.field("batch", id)
            $0.field("model", state.model)
            $0.field("state", state.status.rawValue)
            $0.field("lines", state.lines)
            $0.field("done", tally.completed + tally.failed)
        }
    }
}

extension ReceiptTrail {
    /// Characters of an outcome: its receipt has the whole.
    private static let outcomeShown = 200

    func event(entry: String) -> String {
        JSONWriter.object {
            $0.field("at", Timestamp.text(milliseconds: at / 1_000_000))
            $0.field("requestId", requestID)
            $0.field("model", model)
            $0.field("entry", entry)
            $0.field("site", site)
            $0.field("reason", reason?.rawValue)
            $0.field("tries", tries)
            $0.field("outcome", String(outcome.prefix(Self.outcomeShown)))
        }
    }
}

extension AuditEntry {
    /// Strangers cause the others.
    var isOfOperators: Bool {
        switch AuditKind(rawValue: kind) {
        case .operator, .policy, .block, .invite, .join, .revocation, .rollover: true
        case .joinRefused, .renewal, .refusal, .audit, nil: false
        }
    }

    var event: String {
        JSONWriter.object {
            $0.field("at", Timestamp.text(milliseconds: at))
            $0.field("sequence", sequence)
            $0.field("kind", kind)
            // What befalls the node itself is no secret: its peers are told, too.
            $0.field("detail", subject == "node" ? detail : nil)
        }
    }
}
