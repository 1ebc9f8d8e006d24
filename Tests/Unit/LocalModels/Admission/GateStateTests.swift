import Gossip
import Selection
import Testing

@testable import LocalModels

@Suite struct GateStateTests {
    private static let second: UInt64 = 1_000_000_000
    private static let now = 1000 * second

    private func makeState(slots: Int, running: Int = 0, pacers: Int = 0) -> GateState {
        var state = GateState(cap: slots, isCapAssumed: false, isMeasured: false, queue: .init(capacity: 1000))
        state.pace.pacers = (0..<pacers).map { _ in Pacer(work: WorkTracker(), batchShare: 0.125) }
        for _ in 0..<running { state.occupy(Entrant(), now: Self.now) }
        return state
    }

    private func add(_ request: AdmissionRequest, to state: inout GateState) {
        _ = state.enqueue(QueuedRequest(request.entrant), request)
    }

    private func waitSeconds(of request: AdmissionRequest, _ state: GateState, written: UInt64? = nil) -> UInt64 {
        (state.waitLimit(of: request, written: written, now: Self.now) - Self.now) / Self.second
    }

    @Test func aRequestWaitsTenMinutesBehindAnyUsers() {
        var state = makeState(slots: 2, running: 2)
        var request = AdmissionRequest(user: 100)
        #expect(waitSeconds(of: request, state) == 600)
        for number in 0..<700 { add(AdmissionRequest(user: UInt64(number % 41)), to: &state) }
        #expect(waitSeconds(of: request, state) == 600)
        request.patience = .brief
        #expect(waitSeconds(of: request, state) == 30)
    }

    @Test func aDeadlineLengthensAWaitButNotBeyondAWrittenLimit() {
        let state = makeState(slots: 1, running: 1)
        var request = AdmissionRequest(user: 2, deadline: Self.now + 3000 * Self.second)
        request.patience = .deadline
        #expect(waitSeconds(of: request, state) == 3000)
        #expect(waitSeconds(of: request, state, written: 7 * Self.second) == 7)
        #expect(waitSeconds(of: AdmissionRequest(user: 1), state, written: 7 * Self.second) == 7)
    }

    @Test func promptsOnTheirWayToAServerCountUntilTheyAreOverdue() {
        var state = makeState(slots: 100, pacers: 1)
        var request = AdmissionRequest()
        request.promptTokens = 50_000
        for _ in 0..<3 { add(request, to: &state) }
        let admitted = [0, 1, Self.second].map { state.admitQueued(now: Self.now + $0).count }
        #expect(admitted == [1, 0, 1])
    }

    @Test func aWaitHasItsCause() {
        var state = makeState(slots: 2, running: 1, pacers: 1)
        #expect(state.waitCause == nil)
        add(AdmissionRequest(priority: .batch), to: &state)
        #expect(state.waitCause == .batch)
        add(AdmissionRequest(), to: &state)
        #expect(state.waitCause == .prompts)
        state.occupy(Entrant(), now: Self.now)
        #expect(state.waitCause == .slots)
    }

    @Test func rowsThatWaitForTheirShareHoldUpNoGuestsChat() throws {
        var state = makeState(slots: 100, running: 1, pacers: 1)
        let pacer = try #require(state.pace.pacers.first)
        _ = PacedRequest(ServerPace.Request(tokens: 10, isStream: false), at: pacer, now: Self.now)
        _ = PacedRequest(ServerPace.Request(tokens: 3000, isStream: false, isRow: true), at: pacer, now: Self.now)
        add(AdmissionRequest(priority: .batch, user: 1), to: &state)
        var guest = AdmissionRequest(user: 2)
        guest.isGuest = true
        add(guest, to: &state)
        let admitted = state.admitQueued(now: Self.now)
        #expect(admitted.map(\.entrant.isGuest) == [true])
    }
}
