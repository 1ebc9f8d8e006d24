import FoundationEssentials
import Testing

@testable import Gossip

struct MonthlyUsageTests {
    static let key = QuotaKey(rule: "allocation", subject: "user:alice", unit: .tokens, window: .month)
    static let other = NodeID(site: "b", node: "b1")
    /// 2027-01-10.
    static let day: UInt64 = 20_828

    static func noon(_ day: UInt64) -> UInt64 { day * 86_400_000 + 43_200_000 }

    @Test func monthsAreThoseOfFoundationsCalendar() {
        var calendar = Calendar(identifier: .gregorian)
        calendar.timeZone = .gmt
        let wrong = (UInt64(0)..<60_000).first { day in
            let date = calendar.dateComponents(
                [.year, .month, .day], from: Date(timeIntervalSince1970: Double(day) * 86_400))
            let number = CalendarMonth.number(ofDay: day)
            return Int(number) != (date.year! - 1970) * 12 + date.month! - 1
                || Int(day - CalendarMonth.firstDay(of: number)) != date.day! - 1
        }
        #expect(wrong == nil)
    }

    @Test func aDaysLimitIsWhatEarlierDaysHaveLeft() {
        var usage = MonthlyUsage(Self.key, limit: 1000, wall: Self.noon(Self.day))
        usage.add(300, takenAt: Self.noon(Self.day))
        usage.record(MonthlyUsage.Tally(day: Self.day, today: 200), of: Self.other, askedOn: Self.day)
        #expect(usage.todaysLimit == 1000)

        usage.advance(wall: Self.noon(Self.day + 1))
        #expect(usage.todaysLimit == 500)
        #expect(!usage.hasHeardToday(from: Self.other))
        usage.add(-100, takenAt: Self.noon(Self.day))
        #expect(usage.todaysLimit == 600)

        usage.advance(wall: Self.noon(Self.day + 22))
        usage.add(50, takenAt: Self.noon(Self.day + 21))
        #expect(usage.todaysLimit == 1000)
        #expect(usage.isEmpty(wall: Self.noon(Self.day + 22)))
    }

    @Test(arguments: [(Int.min, 1000), (Int.max, 0)])
    func aPeerCannotRaiseTheLimitOrOverflowIt(_ claimed: Int, _ limit: Int) {
        var usage = MonthlyUsage(Self.key, limit: 1000, wall: Self.noon(Self.day))
        usage.record(MonthlyUsage.Tally(day: .max, earlier: claimed, today: claimed), of: Self.other, askedOn: Self.day)
        #expect(usage.todaysLimit == limit)
        #expect(usage.tally(on: .max) == .empty(on: .max))
    }
}
