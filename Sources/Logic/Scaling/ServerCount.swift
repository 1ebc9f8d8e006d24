/// How many servers a model may have.
package struct ServerCount: Sendable, Equatable {
    /// Hours of the week with a minimum of their own.
    package struct Period: Sendable, Equatable {
        /// The days on which it begins.
        package var days = Weekday.allCases
        /// Minutes after midnight. If `to` is not later than `from`, it ends on the next day.
        package var from = 0
        package var to = 24 * 60
        package var min = 1

        package init() {}

        func contains(day: Int, minute: Int) -> Bool {
            func begins(on day: Int) -> Bool { days.contains(Weekday.allCases[day % 7]) }
            if from < to { return begins(on: day) && (from..<to).contains(minute) }
            return begins(on: day) && minute >= from || begins(on: day + 6) && minute < to
        }
    }

    package enum Weekday: String, CaseIterable, Sendable {
        case mon, tue, wed, thu, fri, sat, sun
    }

    package var min = 0
    package var max = 1
    package var schedule: [Period] = []
    /// The schedule's time zone, such as `America/Chicago`.
    package var timeZone: String?

    package init() {}

    /// The highest minimum of the periods that contain a moment, or else `min`.
    ///
    /// - Parameter localSeconds: seconds since 1970 on the time zone's clock.
    package func minimum(at localSeconds: Double) -> Int {
        let minutes = Int(localSeconds / 60)
        // The first of January 1970 was a Thursday.
        let day = (minutes / 1440 + 3) % 7
        return schedule.filter { $0.contains(day: day, minute: minutes % 1440) }.map(\.min).max() ?? min
    }

    /// The moments of one week at which any of these minimums may change, and its beginning.
    package static func changes(of counts: [ServerCount]) -> [Double] {
        let minutes = Set(counts.flatMap(\.schedule).flatMap { [$0.from, $0.to] }).sorted()
        return [0] + (0..<7).flatMap { day in minutes.map { Double(day * 86_400 + $0 * 60) } }
    }

    /// The highest minimum between two moments. It changes only where a period begins or ends, and repeats after a week.
    func highestMinimum(from start: Double, to end: Double) -> Int {
        let firstDay = Int(start / 86_400)
        var highest = minimum(at: start)
        for day in firstDay...Swift.min(Int(end / 86_400), firstDay + 7) {
            for minute in schedule.flatMap({ [$0.from, $0.to] }) {
                let boundary = Double(day * 86_400 + minute * 60)
                if (start...end).contains(boundary) { highest = Swift.max(highest, minimum(at: boundary)) }
            }
        }
        return highest
    }
}
