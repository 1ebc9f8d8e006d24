import Transport
import Trust

/// Assembles the parts that requests pass through. The API port gets the router, and the mesh port only the local runner.
public struct RequestPath: Sendable {
    public let state: MeshState
    public let recorder: RequestRecorder
    public let demand: DemandTracker
    public let peers: PeerClient
    public let waiting: WaitingRequests
    public let local: LocalRunner
    public let router: Router

    /// - Parameters:
    ///   - asserter: signs user identities for serving sites.
    ///   - cacheSecret: the key of cache salts.
    ///   - warn: logs what operators may have to act on.
    public init(
        _ state: MeshState, recorder: RequestRecorder, asserter: IdentityAsserter? = nil,
        headers: HeaderForwarding = HeaderForwarding(), cacheSecret: [UInt8] = Random.bytes(32),
        warn: @escaping @Sendable (String) -> Void = { _ in }
    ) {
        self.state = state
        self.recorder = recorder
        demand = DemandTracker(state)
        peers = PeerClient(state: state, asserter: asserter)
        waiting = WaitingRequests(state)
        let timer = FirstByteTimer(state: state)
        let judge = AttemptJudge(timer: timer, recent: recorder.recent)
        let crashes = CrashTracker(counters: state.counters, warn: warn)
        let forwarder = Forwarder(
            state: state, timer: timer, judge: judge, crashes: crashes, recorder: recorder, peers: peers, headers: headers,
            waiting: waiting, cacheSecret: cacheSecret)
        local = LocalRunner(
            state: state, crashes: crashes, recorder: recorder, forwarder: forwarder,
            tasks: TaskRunner(state: state, timer: timer, forwarder: forwarder), cacheSecret: cacheSecret)
        router = Router(
            state: state, recorder: recorder, demand: demand, crashes: crashes, judge: judge, local: local,
            forwarder: forwarder, peers: peers)
    }
}
