import Testing

@testable import Base

struct RetentionClockTests {
    private static let start: Int64 = 1_800_000_000
    private static let hour: Int64 = 3600
    private static let day: Int64 = 86_400

    /// A clock and the wall clock beside it.
    private struct Machine {
        var clock = RetentionClock(seconds: start)
        var wall = start

        var lag: Int64 { wall - clock.seconds }

        mutating func run(hours: Int64) {
            for _ in 0..<hours {
                wall += hour
                clock.advance(by: hour, wallSeconds: wall)
            }
        }

        mutating func leap(_ seconds: Int64) {
            wall += seconds
            clock.advance(by: 0, wallSeconds: wall)
        }
    }

    @Test(arguments: [60, day, 365 * day])
    func aLeapCountsOnceItHasLasted(seconds: Int64) {
        var machine = Machine()
        machine.leap(seconds)
        machine.run(hours: 5)
        #expect(machine.lag == seconds)
        machine.run(hours: 1)
        #expect(machine.lag == 0)
    }

    @Test func aCorrectedLeapLeavesNoTrace() {
        var machine = Machine()
        machine.leap(Self.day)
        machine.run(hours: 5)
        machine.leap(-Self.day)
        #expect(machine.clock == RetentionClock(seconds: machine.wall))
    }

    @Test func aSecondLeapDoesNotInheritTheHoursOfTheFirst() {
        var machine = Machine()
        machine.leap(Self.day)
        machine.run(hours: 5)
        machine.leap(365 * Self.day)
        machine.run(hours: 1)
        #expect(machine.lag == 365 * Self.day)
    }

    @Test func aPartlyCorrectedLeapCountsOnlyAsFarAsItStands() {
        var machine = Machine()
        machine.leap(365 * Self.day)
        machine.run(hours: 5)
        machine.leap(-364 * Self.day)
        #expect(machine.lag == Self.day)
        machine.run(hours: 1)
        #expect(machine.lag == 0)
    }

    @Test func aNodeThatRunsTwoHoursADayKeepsUp() {
        var machine = Machine()
        for _ in 0..<100 {
            machine.leap(22 * Self.hour)
            machine.run(hours: 2)
        }
        #expect(machine.lag == 2 * 22 * Self.hour)
    }

    @Test func theLeapsAreLimited() {
        var machine = Machine()
        for _ in 0..<2 * RetentionClock.maxLeaps { machine.leap(Self.hour) }
        #expect(machine.clock.isValid && machine.clock.seconds == Self.start)
        machine.run(hours: 6)
        #expect(machine.lag == 0)
    }
}
