import LocalModels
import Selection
import Transport

/// Sends the head of a stream before its first event if that is late, so that keep-alives can follow. A later failure then becomes an error event.
///
/// The time counts once a site has given the request a slot, so a request in a queue still gets its real status. Only in a long wait must the
/// head go first, since proxies close a silent connection after a minute.
final class EarlyHead {
    /// Where the current attempt runs.
    var origin: ResponseOrigin?
    private let sink: any ResponseSink
    private let loop: Loop
    private let interval: UInt64
    private let fields: (any ResponseSink, ResponseOrigin?) -> Void
    private var ticker: Ticker?
    /// Whether the ticker is that of a queue.
    private var isQueued = false
    /// When the request first had a slot, in monotonic nanoseconds.
    private var firstSlotAt: UInt64?
    /// When the current attempt got its slot.
    private var slotAt: UInt64 = 0
    /// Set while it is unknown whether a server of another node has the request.
    private var peerLoad: LiveLoad?

    /// After a failover or a queue, a server gets this long to reject the request with a status, in nanoseconds.
    private static let graceNanoseconds: UInt64 = 1_000_000_000

    /// - Parameters:
    ///   - interval: the interval of keep-alives, in nanoseconds.
    ///   - fields: writes the entry node's headers.
    init(_ request: InferenceRequest, interval: UInt64, fields: @escaping (any ResponseSink, ResponseOrigin?) -> Void) {
        sink = request.sink
        loop = request.loop
        self.interval = interval
        self.fields = fields
    }

    func didQueue() {
        guard ticker == nil, !sink.isHeadCommitted else { return }
        isQueued = true
        ticker = Ticker(loop: loop, every: QueueTime.brief + interval) { [unowned self] in !send() }
    }

    /// Call this when another node will give the request a slot or refuse it at once. With its slot, it may still wait for a server there.
    func expectsSlot(at load: LiveLoad) {
        didGetSlot()
        peerLoad = load
    }

    func didGetSlot() {
        peerLoad = nil
        guard ticker == nil || isQueued, !sink.isHeadCommitted else { return }
        isQueued = false
        let since = firstSlotAt ?? loop.now
        firstSlotAt = since
        let delay = max(interval - min(loop.now - since, interval), min(Self.graceNanoseconds, interval))
        slotAt = loop.now
        ticker = Ticker(loop: loop, every: delay) { [unowned self] in mayBeRefusedYet || !send() }
    }

    /// Whether the request may wait in the queue of another node, and its head can still be held back.
    private var mayBeRefusedYet: Bool {
        guard let peerLoad, peerLoad.sample().waiting > 0 else { return false }
        return loop.now < slotAt &+ QueueTime.brief &+ Self.graceNanoseconds
    }

    func attemptEnded() { ticker = nil }

    /// Returns false while a response that is not a stream is being read.
    private func send() -> Bool {
        guard !sink.isHeadCommitted else { return true }
        if sink.status == 0 {
            sink.beginStreamEarly { fields($0, origin) }
        } else if sink.respondsWithEvents {
            sink.endFields(.streamed)
        } else {
            return false
        }
        sink.startKeepAlives(every: interval)
        return true
    }
}
