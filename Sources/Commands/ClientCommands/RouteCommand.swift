import APITypes
import Base
import CommandLine
import Configuration
import Gossip
import OperatingSystem
import Selection

/// `meshnode route MODEL`: where a request would go now, and why not elsewhere.
package enum RouteCommand {
    package static func run(_ invocation: Invocation) throws(CommandFailure) {
        let model = invocation.positional(CommandSpecification.model) ?? ""
        var query = "model=\(percentEncoded(model))"
        if let user = invocation.text(.routedUser) { query += "&user=\(percentEncoded(user))" }
        if let tokens = invocation.integer(.routedTokens) { query += "&tokens=\(tokens)" }
        let body = try NodeClient(invocation).get("/mesh/route?\(query)")
        if invocation.flag(.json) { return Output.writeLine(body) }
        let route = try decode(RouteResponse.self, body)
        let palette = Palette.output
        let candidates = invocation.flag(.explain) ? route.explanation(palette) : route.table.text(palette)
        Output.write("\(Quoting.cut(route.model, scalars: 200)): \(route.summary)\n\n\(candidates)")
    }
}

extension RouteResponse {
    fileprivate var summary: String {
        guard let chosen else {
            guard let start else { return "no site can accept a request now" }
            let expected = start.etaSeconds.map { $0 > 0 ? ", expected in \(Int(min($0, 1e9).rounded(.up))) s" : "" } ?? ""
            return start.underWay
                ? "it is not running anywhere, and is being started at \(Quoting.cut(start.site))\(expected): a request would wait for that"
                : "it is not running anywhere: a request now would start it at \(Quoting.cut(start.site))\(expected)"
        }
        let queueNote = queues == true ? ", and be queued there: no free slot is known" : ""
        return "a request now would go to \(Quoting.cut(chosen)) (\(Quoting.cut(reason ?? "")))\(queueNote)"
    }

    fileprivate var table: Table {
        var table = Table(["SITE", "STATE", "CHANCE", "LOAD HEARD", "EXCLUDED"])
        for candidate in candidates {
            table.add(
                [
                    candidate.site, candidate.state.rawValue, hundredths(candidate.score), candidate.loadAgeText,
                    candidate.excluded ?? "",
                ], [1: TextStyle(state: candidate.state.rawValue)])
        }
        return table
    }

    private static let barWidth = 32
    /// Minimum wait that a full bar represents, in seconds. Shorter waits are not noticeable.
    private static let minimumScaleSeconds = 1.0

    /// Draws each candidate's expected wait as a bar, shortest first, followed by the excluded candidates and their reasons.
    func barChart(_ palette: Palette, usesUnicode: Bool = Bar.supportsUnicode(Environment.value)) -> String {
        let eligible = candidates.filter { $0.excluded == nil && $0.expectedSeconds != nil }
            .sorted { ($0.expectedSeconds ?? 0) < ($1.expectedSeconds ?? 0) }
        let longest = max(eligible.last?.expectedSeconds ?? 0, Self.minimumScaleSeconds)
        var table = Table(["", "SITE", "EXPECTED WAIT", "", ""])
        for candidate in eligible {
            let seconds = candidate.expectedSeconds ?? 0
            let isChosen = candidate.site == chosen && candidate.node == node
            table.add(
                [
                    isChosen ? ">" : "", "\(candidate.site)/\(candidate.node)",
                    WaitTable.duration(seconds),
                    Bar.text(seconds / longest, width: Self.barWidth, usesUnicode: usesUnicode),
                    isChosen ? reason ?? "" : "",
                ], [1: isChosen ? .strong : nil, 3: isChosen ? .good : nil])
        }
        for candidate in candidates where candidate.excluded != nil {
            table.add(
                ["", "\(candidate.site)/\(candidate.node)", "out", candidate.excluded ?? ""], [2: .faint, 3: .faint])
        }
        return table.text(palette)
    }

    /// The bar chart, followed by the underlying numbers.
    fileprivate func explanation(_ palette: Palette) -> String {
        var table = Table([
            "SITE", "NODE", "STATE", "CHANCE", "SLOTS", "RUNNING", "WAITING", "SENT SINCE", "LOAD HEARD", "ROUND TRIP",
            "LAST FAILED", "EXCLUDED",
        ])
        for candidate in candidates {
            table.add([
                candidate.site, candidate.node, candidate.state.rawValue, hundredths(candidate.score),
                short(candidate.slots),
                short(candidate.running), short(candidate.waiting), short(candidate.sentSince), candidate.loadAgeText,
                candidate.isLocal ? "here" : short(candidate.roundTripSeconds.map { $0 * 1000 }, unit: " ms"),
                short(candidate.failedSecondsAgo, unit: " s ago"), candidate.excluded ?? "",
            ])
        }
        var waits = WaitTable()
        for candidate in candidates { waits.add("\(candidate.site)/\(candidate.node)", candidate.wait) }
        return """
            \(barChart(palette))\(waits.text)
            \(table.text(palette))
            \(Quoting.cut(scaling, scalars: 2000))

            CHANCE: of a free slot, from the last reported load, what this node sent since, and their age. This node's own site comes first
            unless another is clearly sooner. OWN PROMPT is for --tokens, none of them cached.

            """
    }
}

extension Receipt.Seen {
    fileprivate var loadAgeText: String { isLocal ? "now" : short(ageSeconds, unit: " s ago") }
}

/// Formats a number with two decimal places, or as a dash if it is unknown.
func hundredths(_ number: Double?) -> String {
    guard let number, number.isFinite, number.magnitude < 1e12 else { return "-" }
    let scaled = Int((number.magnitude * 100).rounded())
    let rest = scaled % 100
    return "\(number < 0 && scaled > 0 ? "-" : "")\(scaled / 100).\(rest < 10 ? "0" : "")\(rest)"
}
