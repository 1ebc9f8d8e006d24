import API
import Base
import Gossip
import Routing

extension Retirement {
    /// `retires` and `successor` stand beside the model's `id`.
    static func visit(_ retirement: inout Retirement?, _ table: SettingsTable) {
        var day = retirement.map { String(Timestamp.text(seconds: $0.at).prefix(10)) }
        var successor = retirement?.successor
        table.text("retires", &day) {
            $0.string(length: 10...10, allowed: "a day such as \"2027-03-01\"") { seconds(ofDay: $0) != nil }
        }
        table.text("successor", &successor) { $0.modelName() }
        guard let fields = table.reading else { return }
        if let successor, fields["id"].holds(successor) {
            fields["successor"].fail("found the model's own id; allowed: another model")
        }
        if successor != nil, day == nil {
            fields["retires"].fail("is missing beside successor; allowed: a day such as \"2027-03-01\"")
        }
        retirement = day.flatMap(seconds).map { Retirement(at: $0, successor: successor) }
    }

    private static func seconds(ofDay day: String) -> UInt64? {
        guard let milliseconds = Timestamp.milliseconds(day + "T00:00:00Z") else { return nil }
        return Timestamp.text(seconds: milliseconds / 1000).hasPrefix(day) ? milliseconds / 1000 : nil
    }
}
