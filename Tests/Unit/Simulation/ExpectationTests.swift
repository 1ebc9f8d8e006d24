import Gossip
import Testing

@testable import Simulation

/// Each kind of expectation is measured, and fails when it should.
@Suite struct ExpectationTests {
    private func measure(_ scenario: Scenario) -> Measure { scenario.run().measures[0] }

    @Test func convergence() {
        let idle = Scenario.idle(6)
        #expect(measure(idle.expecting(.converged(after: nil, withinSeconds: 10))).isHeld)
        let early = measure(idle.expecting(.converged(after: nil, withinSeconds: 0.01)))
        #expect(!early.isHeld && early.measured ?? 0 > 0.01)
        // Equal at first, but not at the end.
        let broken = idle.naming(1).doing(Step(at: 20, .clog("n1", true))).expecting(
            .converged(after: nil, withinSeconds: 10))
        #expect(!measure(broken).isHeld)
        // A split is not whole, however equal its parts.
        var split = idle.doing(Step(at: 20, .partition(["a", "b"])), Step(at: 20, .mark("split")))
        split.groups += [
            NodeGroup(name: "a", members: .nodes([0, 1, 2])), NodeGroup(name: "b", members: .nodes([3, 4, 5])),
        ]
        #expect(!measure(split.expecting(.converged(after: "split", withinSeconds: 30))).isHeld)
        // Nothing is measured after a mark that no step sets.
        #expect(measure(idle.expecting(.converged(after: "never", withinSeconds: 30))).measured == nil)
    }

    @Test func publicationsAreSeen() throws {
        let scenario = Scenario.idle(6).naming(2).doing(Step(at: 20, .publish("n2", .catalog, mark: "news")))
        let all = measure(scenario.expecting(.seen(mark: "news", share: 1, withinSeconds: 3)))
        let half = measure(scenario.expecting(.seen(mark: "news", share: 0.5, withinSeconds: 3)))
        #expect(all.isHeld && half.isHeld)
        let (first, last) = (try #require(half.measured), try #require(all.measured))
        #expect(first > 0 && first <= last)
        let cut = scenario.doing(Step(at: 10, .clog("n2", true)))
        #expect(measure(cut.expecting(.seen(mark: "news", share: 1, withinSeconds: 3))).measured == nil)
    }

    @Test func crashesAreDetected() throws {
        let crash = Scenario.idle(6).naming(2).doing(
            Step(at: 20, .crash("n2", isSilent: true)), Step(at: 20, .mark("crash")))
        let expected = Expectation.Kind.detected(
            group: "n2", states: [.unreachable], share: 1, after: "crash", withinSeconds: 30)
        #expect(measure(crash.expecting(expected)).isHeld)
        #expect(measure(crash.expecting(.atEnd(group: "n2", states: [.unreachable]))).isHeld)
        #expect(measure(crash.expecting(.atEnd(group: "n2", states: [.alive]))).measured == 5)
        // A verdict against a crashed node is not a false death.
        #expect(measure(crash.expecting(.falseDeaths(atMost: 0, outside: nil, from: nil, to: nil))).measured == 0)
    }

    @Test func falseVerdictsAreCounted() {
        let scenario = Scenario.idle(3).expecting(.falseDeaths(atMost: 0, outside: nil, from: nil, to: nil))
        var world = World(scenario, seed: 1)
        world.run(progress: nil)
        let known = world.observations[0, 1]
        world.checkVerdict(0, 1, from: .alive, to: .unreachable, known)
        world.checkVerdict(1, 1, from: .alive, to: .unreachable, known)
        #expect(world.tracker.falseDeaths[0].count == 1)
        world.stop(1, isSilent: false)
        world.checkVerdict(0, 1, from: .alive, to: .unreachable, known)
        #expect(world.tracker.falseDeaths[0].count == 1)
    }

    @Test func bytesAreCounted() throws {
        let marks = Scenario.idle(6, seconds: 120).naming(2).doing(
            Step(at: 60, .publish("n2", .catalog, mark: "news")), Step(at: 80, .mark("later")))
        let idle = measure(marks.expecting(.bytesPerSecond(group: "all", from: "later", to: nil, atMost: 1000)))
        #expect(idle.isHeld && idle.measured ?? 0 > 20)
        let few = measure(marks.expecting(.exchangesPerSecond(group: "n2", from: "later", to: nil, atMost: 3)))
        #expect(few.isHeld && few.measured ?? 0 > 0.5)
        // Five other nodes get 1024 bytes each, plus the announcements.
        let news = try #require(measure(marks.expecting(.bytesFor(from: "news", to: "later", atMost: 20_000))).measured)
        #expect((5120...12_000).contains(news))
    }

    @Test func recordBytesAreMeasured() {
        let bytes = measure(Scenario.idle(4).expecting(.recordBytes(atMost: 1))).measured
        let model = RecordModel()
        #expect(bytes == Double(4 * (model.identityBytes + model.catalogBytes + model.loadBytes)))
    }

    @Test func theFirstFailedExpectationIsReported() throws {
        let failure = try #require(
            Scenario.idle(3).doing(Step(at: 5, .mark("here"))).expecting(
                .converged(after: nil, withinSeconds: 30), .refused(cause: .expired, atLeast: 1)
            ).run().failure)
        #expect(failure.kind == .expectation(1))
        #expect(failure.text == "expected at least 1 records refused as expired: 0.0 records")
        #expect(failure.step == 0)
    }
}
