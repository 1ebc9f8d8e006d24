import Findings
import Gossip
import Testing

@testable import Operations

@Suite struct StateHistoryTests {
    private let history = StateHistory()
    private let node = NodeID(site: "a", node: "a1")

    private func add(_ changes: [MeshChange], day: UInt64 = 100) {
        history.add(changes, nowSeconds: day * 86_400) { _, _ in nil }
    }

    @Test func aRestartAddsOnlyWhatDiffers() {
        for state in [NodeState.alive, .dead, .dead, .suspect, .alive] {
            add([.node(node, from: nil, to: state, isDraining: false)])
        }
        #expect(history.changes.map(\.state) == ["dead", "alive"] && history.changes.last?.was == "dead")
    }

    @Test func retainsOneWeek() {
        for day in UInt64(100)...108 { add([.model("m\(day)", node, from: .running, to: .failed)], day: day) }
        #expect(history.changes.first?.model == "m101")
    }

    @Test func aFlappingModelDisplacesOnlyItself() {
        add([.node(node, from: .alive, to: .alive, isDraining: true)])
        for turn in 0..<300 { add([.model("m", node, from: nil, to: turn % 2 == 0 ? .failed : .running)]) }
        #expect(history.changes.count == StateHistory.maxChangesPerSubject + 1 && history.changes[0].state == "draining")
        add((0...StateHistory.maxChanges).map { .model("m\($0)", node, from: .running, to: .failed) })
        #expect(history.changes.count == StateHistory.maxChanges)
    }

    @Test func aFailedWriteIsRetried() {
        add([.model("m", node, from: .running, to: .failed)])
        var writes = 0
        for succeeds in [false, true, true] {
            history.save { _ in
                writes += 1
                return succeeds
            }
        }
        #expect(writes == 2)
    }
}
