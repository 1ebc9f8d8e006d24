import Gossip
import Routing
import Storage

/// Writes into the book of events what it finds changed: it looks now and then, so that nothing on a request's way knows of it.
struct EventFeed {
    /// Between two looks, while somebody listens and while nobody does.
    static let pause = (listened: Duration.milliseconds(200), alone: Duration.seconds(1))
    /// Of each look: 50 requests a second at most, and the others are counted.
    static let requestsAtOnce = 10
    static let changesAtOnce = 500
    private static let entriesAtOnce = 100

    let router: Router
    let audit: AuditLog?
    let book: EventBook
    let history: StateHistory
    private var watch = MeshWatch()
    private var view: RoutingView?
    /// The first receipt that was not looked at.
    private var nextReceipt: UInt64
    private var lastEntry: UInt64

    init(router: Router, audit: AuditLog?, book: EventBook, history: StateHistory) {
        self.history = history
        self.router = router
        self.audit = audit
        self.book = book
        nextReceipt = router.receipts.since(0, atMost: 0).next
        lastEntry = audit?.head.sequence ?? 0
    }

    mutating func look() async {
        noteChanges()
        await noteOperators()
        noteRequests()
    }

    private mutating func noteChanges() {
        let now = router.view
        guard now !== view else { return }
        view = now
        let changes = watch.changes(in: now)
        history.add(changes, nowSeconds: NodeAPI.nowSeconds) { model, node in
            now.routes[model]?.candidates.first { $0.node == node }?.variant.stateReason
        }
        let told = changes.prefix(Self.changesAtOnce)
        book.add(told.map(\.event), leftOut: UInt64(changes.count - told.count))
    }

    private mutating func noteRequests() {
        let (trails, next) = router.receipts.since(nextReceipt, atMost: book.hasReaders ? Self.requestsAtOnce : 0)
        defer { nextReceipt = next }
        guard book.hasReaders else { return }
        let entry = "\(router.me)"
        book.add(
            trails.map { (.route, $0.event(entry: entry)) }, leftOut: next - nextReceipt - UInt64(trails.count))
    }

    /// What operators did here. Who did what to whom is theirs to read, in the audit log.
    private mutating func noteOperators() async {
        guard let audit, audit.head.sequence > lastEntry else { return }
        // What cannot be read now is read at the next look.
        guard let entries = try? await audit.entries(after: lastEntry, limit: Self.entriesAtOnce), let last = entries.last
        else { return }
        lastEntry = last.sequence
        book.add(entries.filter(\.isOfOperators).map { (.operator, $0.event) })
    }
}

extension NodeAPI {
    /// Begins to note what happens in the mesh, for `GET /mesh/events`; returns at once.
    public func noteEvents() {
        let (book, router, audit, history) = (events, router, facts.audit, facts.history)
        Task.detached {
            var feed = EventFeed(router: router, audit: audit, book: book, history: history)
            while !Task.isCancelled {
                await feed.look()
                try? await Task.sleep(for: book.hasReaders ? EventFeed.pause.listened : EventFeed.pause.alone)
            }
        }
    }
}
