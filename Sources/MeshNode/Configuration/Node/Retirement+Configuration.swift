import API
import Base
import Gossip
import Routing

extension Retirement {
    /// Reads `retires` and `successor`, which stand beside the model's `id`.
    static func decode(_ fields: ConfigurationFields) -> Retirement? {
        let day = fields["retires"].optional {
            $0.string(length: 10...10, allowed: "a day such as \"2027-03-01\"") { seconds(ofDay: $0) != nil }
        }
        let successor = fields["successor"].optional { $0.modelName() }
        if let successor, fields["id"].holds(successor) {
            fields["successor"].fail("found the model's own id; allowed: another model")
        }
        if successor != nil, day == nil {
            fields["retires"].fail("is missing beside successor; allowed: a day such as \"2027-03-01\"")
        }
        return day.flatMap(seconds).map { Retirement(at: $0, successor: successor) }
    }

    func render(_ out: inout ConfigurationWriter) {
        out.field("retires", .text(String(Timestamp.text(seconds: at).prefix(10))))
        out.field("successor", successor.map { .text($0) })
    }

    private static func seconds(ofDay day: String) -> UInt64? {
        guard let milliseconds = Timestamp.milliseconds(day + "T00:00:00Z") else { return nil }
        return Timestamp.text(seconds: milliseconds / 1000).hasPrefix(day) ? milliseconds / 1000 : nil
    }
}
