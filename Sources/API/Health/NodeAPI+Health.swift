import Gossip

extension NodeAPI {
    /// `GET /mesh/health`: clocks, disks and queues of the nodes that are alive, each told by itself.
    func showHealth(_ call: HTTPCall) async {
        let nodes = await facts.health?.ask() ?? []
        await call.json(
            JSONWriter.object { root in
                root.field("at", Timestamp.now)
                root.key("nodes")
                root.array { list in
                    for asked in nodes {
                        list.object { asked.write(to: &$0) }
                    }
                }
            })
    }
}

extension AskedHealth {
    fileprivate func write(to writer: inout JSONWriter) {
        writer.field("site", node.site)
        writer.field("node", node.node)
        writer.field("clockAheadSeconds", clockAheadSeconds)
        writer.field("stateFreeBytes", health?.stateFreeBytes)
        writer.field("heldEntries", health?.heldEntries)
        writer.field("globusQueueSeconds", health?.globusQueueSeconds)
        writer.field("isolated", health?.isIsolated)
        writer.field("requests", health?.requests)
        writer.field("failures", health?.failures)
        writer.field("lastFailure", health?.lastFailure)
        writer.field("unreachable", health?.isUnreachable)
        writer.key("wrongClocks")
        writer.array { list in
            for (node, seconds) in (health?.wrongClocks ?? [:]).sorted(by: <) {
                list.object {
                    $0.field("node", node)
                    $0.field("aheadSeconds", seconds)
                }
            }
        }
        writer.field("problem", problem)
    }
}
