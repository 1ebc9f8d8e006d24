import Gossip
import Testing

@testable import Simulation

@Suite struct NetworkTests {
    private func seconds(_ delivery: DeliveryOutcome) -> Double? {
        if case .arrives(let after) = delivery { VirtualTime.seconds(after) } else { nil }
    }

    private func deliveries(_ model: NetworkModel, bytes: Int = 100, count: Int = 2000) -> [DeliveryOutcome] {
        var random = SeededGenerator(seed: 3)
        return (0..<count).map { _ in model.delivery(bytes: bytes, pathSeconds: 0.02, &random) }
    }

    @Test func eachPairHasItsDelayBothWays() {
        let model = NetworkModel()
        var delays: Set<Double> = []
        for a in 0..<20 {
            for b in 0..<20 where a != b {
                let delay = model.pathSeconds(a, b, seed: 1)
                #expect(delay == model.pathSeconds(b, a, seed: 1))
                #expect(model.delaySeconds.contains(delay))
                delays.insert(delay)
            }
        }
        #expect(delays.count == 190)
    }

    @Test func withoutLossAllArriveWithinTheJitter() {
        for delivery in deliveries(NetworkModel()) {
            let time = seconds(delivery) ?? .infinity
            #expect((0.02...0.0221).contains(time))
        }
    }

    @Test func lossInAStreamIsDelay() {
        var model = NetworkModel()
        model.loss = 0.1
        model.resetPerLoss = 0
        let times = deliveries(model).map { seconds($0) ?? .infinity }
        #expect(times.allSatisfy { $0.isFinite })
        let late = times.filter { $0 > 0.2 }.count
        #expect((140...260).contains(late))
        // Two losses add 0.2 and 0.4 s.
        #expect((8...40).contains(times.filter { $0 > 0.6 }.count))
    }

    @Test func lossSometimesResetsTheConnection() {
        var model = NetworkModel()
        model.loss = 0.2
        model.resetPerLoss = 0.1
        let broken = deliveries(model).filter { if case .breaks = $0 { true } else { false } }.count
        #expect((25...90).contains(broken))
    }

    @Test func datagramsAreNotRetransmitted() {
        var model = NetworkModel()
        model.loss = 0.25
        model.datagrams = true
        let lost = deliveries(model).filter { $0 == .vanishes }.count
        #expect((430...570).contains(lost))
    }

    @Test func largerMessagesAreLateMoreOften() {
        var model = NetworkModel()
        model.loss = 0.05
        model.resetPerLoss = 0
        func late(_ bytes: Int) -> Int { deliveries(model, bytes: bytes).filter { seconds($0) ?? 1 > 0.15 }.count }
        #expect(late(14_000) > 4 * late(100))
    }

    @Test func connectionsCostTwoRoundTripsAndAreReused() {
        var random = SeededGenerator(seed: 1)
        let handshake = NetworkModel().handshake(pathSeconds: 0.02, &random)
        #expect(handshake == .arrives(afterNanoseconds: 80_000_000))
        var links = Links()
        func use(_ now: UInt64, dialer: UInt32 = 1) -> Bool {
            links.use(0, 1, dialer: dialer, listener: 1, now: now, keptFor: 60)
        }
        #expect(!use(0))
        #expect(use(60))
        #expect(!use(121))
        #expect(!use(122, dialer: 2))
        links.close(0, 1)
        #expect(!use(123, dialer: 2))
        // The reverse direction uses a separate connection.
        let wayBack = links.use(1, 0, dialer: 1, listener: 2, now: 123, keptFor: 60)
        #expect(!wayBack)
    }

    @Test func pathsAreBlockedAndHealed() {
        var connectivity = Connectivity(nodes: 6)
        connectivity.split([[0, 1], [2, 3]])
        #expect(connectivity.canRequest(0, 1) && !connectivity.canRequest(0, 2) && !connectivity.canRequest(3, 1))
        #expect(connectivity.canRequest(0, 4) && connectivity.canRequest(4, 2))
        connectivity.cut(from: [4], to: [5])
        #expect(!connectivity.canRequest(4, 5) && connectivity.canRequest(5, 4) && connectivity.isOpen(4, 5))
        connectivity.clog([1], true)
        #expect(!connectivity.canRequest(0, 1) && !connectivity.canRequest(1, 4))
        connectivity.clog([1], false)
        #expect(connectivity.canRequest(0, 1) && !connectivity.canRequest(0, 2))
        connectivity.heal()
        #expect(connectivity.canRequest(0, 2) && connectivity.canRequest(4, 5))
    }
}
