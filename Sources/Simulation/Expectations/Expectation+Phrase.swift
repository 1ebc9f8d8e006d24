import Gossip

extension Expectation.Kind {
    /// A description that completes the sentence "expected …".
    var phrase: String {
        switch self {
        case .converged(let after, let seconds): "all views equal within \(seconds) s\(since(after))"
        case .seen(let mark, let share, let seconds): "`\(mark)` seen by \(percent(share)) within \(seconds) s"
        case .detected(let group, let states, let share, let after, let seconds):
            "`\(group)` held \(list(states)) by \(percent(share)) within \(seconds) s\(since(after))"
        case .atEnd(let group, let states): "`\(group)` held \(list(states)) by all at the end"
        case .falseDeaths(let maximum, let outside, let from, let to):
            "at most \(maximum) false deaths\(outside.map { " outside `\($0)`" } ?? "")\(span(from, to))"
        case .bytesPerSecond(let group, let from, let to, let maximum):
            "at most \(maximum) B/s sent by a node of `\(group)`\(span(from, to))"
        case .bytesFor(let from, let to, let maximum): "at most \(maximum) B sent for what happened\(span(from, to))"
        case .refused(let cause, let minimum): "at least \(minimum) records refused as \(cause.rawValue)"
        case .greylisted(let group, let share): "`\(group)` greylisted by \(percent(share)) of the others"
        case .exchangesPerSecond(let group, let from, let to, let maximum):
            "at most \(maximum) exchanges a second begun by a node of `\(group)`\(span(from, to))"
        case .recordBytes(let maximum): "at most \(maximum) B of records held by any node"
        }
    }

    private func since(_ mark: String?) -> String { mark.map { " of `\($0)`" } ?? "" }

    private func span(_ from: String?, _ to: String?) -> String {
        switch (from, to) {
        case (nil, nil): ""
        case (let from?, nil): " after `\(from)`"
        case (nil, let to?): " before `\(to)`"
        case (let from?, let to?): " between `\(from)` and `\(to)`"
        }
    }

    private func list(_ states: [NodeState]) -> String { states.map(\.rawValue).joined(separator: " or ") }

    private func percent(_ share: Double) -> String {
        share >= 1 ? "all" : "\((share * 1000).rounded() / 10) %"
    }
}
