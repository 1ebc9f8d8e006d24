import API
import Base
import Gossip
import NodeCore
import OperatingSystem
import Routing
import Selection
import Storage

/// Polls for changes and adds them to the event buffer, so that the request path is not involved.
struct EventFeed {
    /// The poll interval with and without subscribers.
    static let interval = (active: Duration.milliseconds(200), idle: Duration.seconds(1))
    /// Limits per poll. At most 50 requests a second are published; the rest are only counted.
    static let maxRequestsPerPoll = 10
    static let maxChangesPerPoll = 500
    private static let maxEntriesPerPoll = 100

    let meshState: MeshState
    let ring: ReceiptRing
    let audit: AuditLog?
    let buffer: EventBuffer
    let history: StateHistory
    private var watch = MeshWatch()
    private var view: RoutingView?
    /// The first receipt not yet polled.
    private var nextReceipt: UInt64
    private var lastEntry: UInt64

    init(meshState: MeshState, ring: ReceiptRing, audit: AuditLog?, buffer: EventBuffer, history: StateHistory) {
        self.history = history
        self.meshState = meshState
        self.ring = ring
        self.audit = audit
        self.buffer = buffer
        nextReceipt = ring.since(0, atMost: 0).next
        lastEntry = audit?.head.sequence ?? 0
    }

    mutating func poll() async {
        publishChanges()
        await publishOperatorActions()
        publishRequests()
    }

    private mutating func publishChanges() {
        let current = meshState.view
        guard current !== view else { return }
        view = current
        let changes = watch.changes(in: current)
        history.add(changes, nowSeconds: wallSeconds()) { model, node in
            current.routes[model]?.candidates.first { $0.node == node }?.variant.stateReason
        }
        let included = changes.prefix(Self.maxChangesPerPoll)
        buffer.add(included.map(\.event), leftOut: UInt64(changes.count - included.count))
    }

    private mutating func publishRequests() {
        let (trails, next) = ring.since(nextReceipt, atMost: buffer.hasReaders ? Self.maxRequestsPerPoll : 0)
        defer { nextReceipt = next }
        guard buffer.hasReaders else { return }
        let entry = "\(meshState.me)"
        buffer.add(
            trails.map { (.route, $0.event(entry: entry)) }, leftOut: next - nextReceipt - UInt64(trails.count))
    }

    /// Publishes operator actions. Actor and subject are only in the audit log, which only operators can read.
    private mutating func publishOperatorActions() async {
        guard let audit, audit.head.sequence > lastEntry else { return }
        // After a read error, the next poll tries again.
        guard let entries = try? await audit.entries(after: lastEntry, limit: Self.maxEntriesPerPoll),
            let last = entries.last
        else { return }
        lastEntry = last.sequence
        buffer.add(entries.filter(\.isOperatorAction).map { (.operator, $0.event) })
    }
}

extension OperationsCapability {
    /// Starts the background task that feeds `GET /mesh/events`.
    func startEventFeed() {
        let ring = api.recorder.receipts
        let (buffer, meshState, audit, history) = (api.events, self.meshState, self.audit, historyFile.history)
        Task.detached {
            var feed = EventFeed(meshState: meshState, ring: ring, audit: audit, buffer: buffer, history: history)
            while !Task.isCancelled {
                await feed.poll()
                try? await Task.sleep(for: buffer.hasReaders ? EventFeed.interval.active : EventFeed.interval.idle)
            }
        }
    }
}

// The `data:` payload of each kind of event.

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

    private static func data(_ node: NodeID, _ addFields: (inout JSONWriter) -> Void) -> String {
        JSONWriter.object {
            $0.field("at", Timestamp.now)
            $0.field("site", node.siteName)
            $0.field("node", node.node)
            addFields(&$0)
        }
    }
}

extension ReceiptTrail {
    /// Maximum characters of the outcome in an event. The receipt has the full text.
    private static let maxOutcomeCharacters = 200

    func event(entry: String) -> String {
        JSONWriter.object {
            $0.field("at", Timestamp.text(milliseconds: at / 1_000_000))
            $0.field("requestId", requestID)
            $0.field("model", model)
            $0.field("entry", entry)
            $0.field("site", site)
            $0.field("reason", reason?.rawValue)
            $0.field("tries", tries)
            $0.field("outcome", String(outcome.text.prefix(Self.maxOutcomeCharacters)))
        }
    }
}

extension AuditEntry {
    /// Whether the entry records an operator's action. Outsiders can cause the other kinds.
    var isOperatorAction: Bool {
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
            // Details about the node itself are not secret: its peers learn them too.
            $0.field("detail", subject == "node" ? detail : nil)
        }
    }
}
