extension [String] {
    /// The names as a list. More than four are shortened to three and a count.
    package var listed: String {
        count <= 4 ? joined(separator: ", ") : "\(prefix(3).joined(separator: ", ")) and \(count - 3) more"
    }
}

extension String {
    /// The URL or path without the slashes at its end.
    package var withoutTrailingSlashes: String {
        var text = self
        while text.hasSuffix("/") { text.removeLast() }
        return text
    }
}

extension Array where Element: Equatable {
    /// The elements in their order, without repeats. For short lists.
    package var uniqued: [Element] { reduce(into: []) { if !$0.contains($1) { $0.append($1) } } }
}

extension Substring {
    package var trimmed: Substring {
        var rest = self
        while rest.first == " " || rest.first == "\t" { rest.removeFirst() }
        while rest.last == " " || rest.last == "\t" { rest.removeLast() }
        return rest
    }
}

/// Formats a count with its noun: `3 sites`, `1 site`.
package func counted(_ number: Int, _ noun: String) -> String { "\(number) \(noun)\(number == 1 ? "" : "s")" }

/// Formats a number with one decimal place, or as a dash if it is unknown.
package func short(_ number: Double?, unit: String = "") -> String {
    guard let number, number.isFinite, number.magnitude < 1e12 else { return "-" }
    let tenths = Int((number * 10).rounded())
    return "\(tenths < 0 ? "-" : "")\(tenths.magnitude / 10).\(tenths.magnitude % 10)\(unit)"
}

package func short(_ number: Int?) -> String { number.map { String($0) } ?? "-" }
