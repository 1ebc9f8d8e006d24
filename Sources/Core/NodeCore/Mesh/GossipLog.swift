import Base
import CLinux
import Gossip
import OperatingSystem

/// Logs gossip events for operators. Events that a peer can trigger repeatedly are logged once per minute.
struct GossipLog: Sendable {
    let me: NodeID
    let log: Logger
    let twinWatch = TwinWatch()

    func note(_ change: Change) {
        switch change {
        case .nodeState(let node, let from, let to):
            guard node != me else { return }
            let message =
                "node \(node) is \(to.rawValue)" + (from.map { " (was \($0.rawValue))" } ?? ", seen for the first time")
            if to == .alive || to == .left { log.info(message) } else { log.warning(message) }
        case .record(let node, let kind): log.debug("\(kind) of \(node) is new")
        case .forgotten(let node): log.info("node \(node) is forgotten")
        }
    }

    func note(_ notice: Notice) {
        switch notice {
        case .refused(let refusal, let peer, let origin):
            log.warnThrottled(
                "record \(refusal) \(peer)",
                "record of \(origin.map { "\($0)" } ?? "unknown") received from \(peer) refused: \(refusal.rawValue)")
        case .seedIsSelf(let address): log.debug("seed \(address) is this node")
        case .wrongNode(let expected, let found):
            log.warnThrottled("wrong \(expected)", "\(found) answers where \(expected) should be")
        case .generationRaised(let from, let to):
            log.warning("generation raised from \(from) to \(to): another node has our name, or our state was rolled back")
        case .signedElsewhere: twinWatch.note(now: mesh_monotonic_ns())
        case .notPublished(let kind, let reason): log.error("our \(kind) could not be signed: \(reason)")
        case .greylisted(let peer, let score):
            log.finding(.peer).warning(
                "\(peer) is greylisted and ignored for a while: it sent data that no honest node sends (\(score) points)")
        case .equivocated(let node, let kind):
            log.warnThrottled(
                "equivocation \(node)",
                "\(node) signed two different records (\(kind)) of one version: a copy of it is running, or its key was stolen"
            )
        case .doubting(let isSuspecting):
            log.warning(
                isSuspecting
                    ? "more than half of the mesh looks dead: suspecting this node's own network first"
                    : "no longer suspecting this node's own network")
        case .paused(let seconds): log.warning("this process was stalled for \(Int(seconds)) s")
        case .lagging(let seconds):
            log.warnThrottled(
                "lagging",
                "replies from all peers take \(Int(seconds * 1000)) ms or more, so this node gossips less: "
                    + "check the load of its machine and its network")
        }
    }

    /// Logs the failure of an exchange that this node started.
    func failed(_ contact: Contact, _ error: String, isRefusal: Bool) {
        let peer = contact.node.map { "\($0)" } ?? "seed"
        if isRefusal {
            log.warnThrottled("link \(contact.address)", "link to \(peer) at \(contact.address) refused: \(error)")
        } else {
            log.debug("gossip with \(peer) at \(contact.address) failed: \(error)")
        }
    }

    func decodingFailed(_ peer: NodeID, _ error: CodecError) {
        log.warnThrottled("gossip from \(peer)", "gossip from \(peer) cannot be decoded: \(error)")
    }
}

/// The gossip metrics for `/metrics`.
package struct GossipMetrics: Sendable {
    var counters: Counters
    /// Size of all stored signed records, in bytes.
    var recordBytes: Int
    var tombstones: Int
    /// The number of nodes in each state, including this one.
    var nodes: [Gossip.NodeState: Int]

    func add(to page: inout MetricsPage) {
        for (name, help, value) in totals { page.counter(name, help, value) }
        page.family(.counter, "meshnode_gossip_refusals_total", "Records refused, by cause.") { series in
            for cause in RecordRefusal.allCases { series.add(["cause": cause.rawValue], counters.refusals[cause] ?? 0) }
        }
        page.gauge("meshnode_gossip_record_bytes", "Size of all stored signed records, in bytes.", recordBytes)
        page.gauge("meshnode_gossip_graves", "Nodes that died or left, whose records are refused.", tombstones)
        page.family(.gauge, "meshnode_gossip_nodes", "Nodes of the federation, by state.") { series in
            for state in Gossip.NodeState.allCases { series.add(["state": state.rawValue], nodes[state] ?? 0) }
        }
    }

    private var totals: [(String, String, UInt64)] {
        [
            ("meshnode_gossip_exchanges_total", "Gossip exchanges started.", counters.exchangesStarted),
            ("meshnode_gossip_exchanges_failed_total", "Gossip exchanges that failed.", counters.exchangesFailed),
            ("meshnode_gossip_exchanges_answered_total", "Inbound gossip exchanges answered.", counters.exchangesAnswered),
            (
                "meshnode_gossip_exchanges_put_off_total",
                "Gossip exchanges deferred because the budget or the round was exhausted, or the node lags.",
                counters.exchangesDeferred
            ),
            (
                "meshnode_gossip_requests_refused_total", "Inbound gossip exchanges rejected by the rate limit.",
                counters.requestsRefused
            ),
            (
                "meshnode_gossip_replies_cut_total",
                "Replies reduced to an acknowledgement, or omitted, because the budget was exhausted.",
                counters.repliesTruncated
            ),
            (
                "meshnode_gossip_deltas_cut_total", "Messages truncated to fewer records than were requested.",
                counters.deltasTruncated
            ),
            (
                "meshnode_gossip_greylisted_total", "Times that a peer was greylisted, so that its messages are ignored.",
                counters.peersGreylisted
            ),
            ("meshnode_gossip_sent_bytes_total", "Bytes of gossip sent, including HTTP headers.", counters.bytesSent),
            (
                "meshnode_gossip_received_bytes_total", "Bytes of gossip received, including HTTP headers.",
                counters.bytesReceived
            ),
            ("meshnode_gossip_records_total", "Records accepted from other nodes.", counters.recordsAccepted),
            ("meshnode_gossip_records_opened_total", "Records whose signatures were checked.", counters.recordsVerified),
            ("meshnode_gossip_records_sent_total", "Records sent, including those of other nodes.", counters.recordsSent),
        ]
    }
}
