import APITypes
import Base
import CommandLine
import Configuration
import OperatingSystem
import Selection

/// `meshnode receipts`: shows where requests were routed, and why. With an id, explains or replays one receipt.
package enum ReceiptsCommand {
    private struct List: Decodable {
        struct Entry: Decodable {
            var id: UInt64
            var at: String
            var model: String
            var user: String
            var site: String?
            var reason: String?
            var tries: Int
            var bounces: Int
            var outcome: String
        }
        var receipts: [Entry]
    }

    package static func run(_ invocation: Invocation) throws(CommandFailure) {
        guard let id = invocation.positional(CommandSpecification.receipt) else { return try list(invocation) }
        let usedFilters = filters.compactMap { invocation.text($0.option) == nil ? nil : $0.option.name }
        guard usedFilters.isEmpty else {
            throw CommandFailure(
                exitCode: 2,
                message: "receipts: ID and \(usedFilters.joined(separator: ", ")) are both given; allowed: one of them")
        }
        let body = try NodeClient(invocation).get("/mesh/receipts/\(percentEncoded(id))")
        if invocation.flag(.replay) { return try replay(body, invocation) }
        if invocation.flag(.json) { return Output.writeLine(body) }
        Output.write(try receipt(body).narrative)
    }

    /// The filter options and their query parameters.
    private static let filters: [(option: OptionSpecification, parameter: String)] = [
        (.receiptModel, "model"), (.receiptSite, "site"), (.receiptReason, "reason"), (.receiptOutcome, "outcome"),
        (.receiptSince, "since"),
    ]

    private static func list(_ invocation: Invocation) throws(CommandFailure) {
        guard !invocation.flag(.replay) else {
            throw CommandFailure(exitCode: 2, message: "receipts: --replay needs the ID of a receipt")
        }
        var query = "limit=\(invocation.integer(.receiptLimit) ?? 20)"
        for (option, parameter) in filters {
            if let value = invocation.text(option) { query += "&\(parameter)=\(percentEncoded(value))" }
        }
        let body = try NodeClient(invocation).get("/mesh/receipts?\(query)")
        if invocation.flag(.json) { return Output.writeLine(body) }
        var table = Table(["ID", "AT", "MODEL", "USER", "SITE", "REASON", "TRIES", "BOUNCES", "OUTCOME"])
        for entry in try decode(List.self, body).receipts {
            table.add([
                "\(entry.id)", entry.at, entry.model, entry.user, entry.site ?? "-", entry.reason ?? "-", "\(entry.tries)",
                "\(entry.bounces)", Quoting.cut(entry.outcome, scalars: 100),
            ])
        }
        Output.write(table.isEmpty ? "no receipts\n" : table.text)
    }

    private static func receipt(_ body: [UInt8]) throws(CommandFailure) -> Receipt {
        do {
            return try Receipt(json: body)
        } catch {
            throw CommandFailure(
                exitCode: 1,
                message: "cannot parse the receipt: another version of meshnode wrote it; --json shows it unparsed")
        }
    }

    // MARK: Replay

    private struct Replayed: Encodable {
        var id: UInt64
        var same: Bool
        var steps: Int
        /// For each step, the candidate that was picked originally and the one picked on replay.
        var picked: [String?]
        var replayed: [String?]
    }

    /// Repeats the routing decision locally, using only the receipt.
    private static func replay(_ body: [UInt8], _ invocation: Invocation) throws(CommandFailure) {
        let receipt = try receipt(body)
        if let version = receipt.decision?.version, version != Decision.currentVersion {
            throw CommandFailure(
                exitCode: 1,
                message: "receipt \(receipt.id) cannot be replayed: another version of meshnode made its choices, by other "
                    + "rules; without --replay, it is shown")
        }
        guard let decision = receipt.decision, decision.isInRange else {
            throw CommandFailure(
                exitCode: 1, message: "receipt \(receipt.id) holds no choices that this version can replay")
        }
        let replayed = decision.replay()
        let original = decision.steps.map(\.picked)
        if invocation.flag(.json) {
            Output.write(
                try encode(
                    Replayed(
                        id: receipt.id, same: original == replayed, steps: original.count,
                        picked: original.enumerated().map { decision.name($1, $0) },
                        replayed: replayed.enumerated().map { decision.name($1, $0) })))
        } else {
            for (number, pair) in zip(original, replayed).enumerated() {
                let (old, new) = (
                    decision.name(pair.0, number) ?? "nothing left", decision.name(pair.1, number) ?? "nothing left"
                )
                Output.write("\(number + 1). \(pair.0 == pair.1 ? "the same: \(old)" : "\(old); now it would be \(new)")\n")
            }
        }
        guard original == replayed else {
            throw CommandFailure(
                exitCode: 1, message: "receipt \(receipt.id) does not replay: the routing decision differs")
        }
        if !invocation.flag(.json) {
            Output.write(
                "receipt \(receipt.id) replays: \(original.count == 1 ? "one choice" : "\(original.count) choices"), the same\n"
            )
        }
    }
}

extension Decision {
    /// Describes the choice made in a step: the candidate, the reason, and whether the request queues.
    func name(_ step: AttemptPlan.Step?, _ number: Int) -> String? {
        let places = among(number)
        guard let step, places.indices.contains(step.index) else { return nil }
        return "\(places[step.index].name) (\(step.reason.rawValue)\(step.queues ? ", queued" : ""))"
    }
}

extension Receipt {
    /// A human-readable account of the request: its outcome, then each routing decision with its inputs.
    var narrative: String {
        var text = "receipt \(id): request \(clean(requestID))\n"
        text +=
            "\(user.isEmpty ? "nobody" : clean(user)) asked \(clean(entry)) for \(clean(model)) at \(Timestamp.text(milliseconds: at))\n"
        text += "\(outcomeSummary)\n"
        guard let decision else { return text }
        if let sites = decision.request.sites {
            text += "only sites \(clean(sites.joined(separator: ", "))) were allowed by the request\n"
        }
        if decision.steps.isEmpty { text += "\nNo site was chosen.\n" }
        for number in decision.steps.indices {
            text += "\n\(number + 1). \(decision.narrative(number))\n\n\(decision.table(number, first: candidates))"
        }
        return text
    }

    private var outcomeSummary: String {
        let place = site.map { " \(outcome == "answered" ? "by" : "last tried at") \(clean($0))" } ?? ""
        let reasonNote = reason.map { " (\($0.rawValue))" } ?? ""
        return "\(clean(outcome))\(place)\(reasonNote): \(tries == 1 ? "one try" : "\(tries) tries"), "
            + "\(bounces == 1 ? "one refusal" : "\(bounces) refusals")"
    }
}

/// Sanitizes untrusted names and messages so that they cannot move the terminal's cursor.
private func clean(_ text: String) -> String { Quoting.cut(text, scalars: 1000) }

extension Decision {
    fileprivate func narrative(_ number: Int) -> String {
        let step = steps[number]
        let after = "after \(seconds(step.afterSeconds))"
        guard let picked = name(step.picked, number) else {
            guard let direct = step.direct else { return "\(after): no candidate was left" }
            return "\(after): no candidate was left but the endpoint of \(clean(direct)): \(clean(step.ended)), "
                + "which took \(seconds(step.tookSeconds))"
        }
        let hedgeNote = step.hedge == true ? " as a hedge" : ""
        return "\(after)\(hedgeNote) to \(clean(picked)): \(step.ended.isEmpty ? "outcome unknown" : clean(step.ended)), "
            + "which took \(seconds(step.tookSeconds))"
    }

    private func seconds(_ number: Double) -> String {
        guard number.isFinite, number.magnitude < 1e12 else { return "-" }
        let thousandths = Int((number.magnitude * 1000).rounded())
        let rest = String(thousandths % 1000)
        return "\(thousandths / 1000).\(String(repeating: "0", count: 3 - rest.count))\(rest) s"
    }

    /// - Parameter first: the candidates at the first step. Another version's figures cannot be computed again for later ones.
    fileprivate func table(_ number: Int, first: [Receipt.Seen]) -> String {
        let (step, places) = (steps[number], among(number))
        var table = Table([
            "", "SITE", "CHANCE", "SLOTS", "RUNNING", "WAITING", "SENT SINCE", "LOAD HEARD", "ROUND TRIP", "EXCLUDED",
        ])
        let recorded = number == 0 && first.count == places.count ? first : []
        let scores = isInRange ? scores(step) : recorded.map(\.score)
        for (index, place) in places.enumerated() where step.loads.indices.contains(index) {
            let load = step.loads[index]
            let loadAge: String
            switch load?.heard {
            case nil, 0?: loadAge = "-"
            case let at? where at >= step.now: loadAge = "now"
            case let at?: loadAge = short(Double(step.now - at) / 1e9, unit: " s ago")
            }
            table.add([
                step.picked?.index == index ? ">" : "", place.name, hundredths(scores.isEmpty ? nil : scores[index]),
                short(load?.slots), short(load?.running), short(load?.waiting), short(load?.sentSince), loadAge,
                place.isLocal
                    ? "here"
                    : short(load.flatMap { $0.roundTripSeconds > 0 ? $0.roundTripSeconds * 1000 : nil }, unit: " ms"),
                step.excluded.indices.contains(index) ? step.excluded[index] ?? "" : "",
            ])
        }
        var parts = WaitTable()
        for (place, wait) in zip(places, isInRange ? waits(number) : recorded.map(\.wait)) { parts.add(place.name, wait) }
        return table.text + parts.text
    }
}
