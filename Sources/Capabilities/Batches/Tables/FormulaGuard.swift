/// Puts an apostrophe before what a spreadsheet would run as a formula (OWASP, CSV injection).
///
/// Quotes count only at the start of a cell. So a spreadsheet that expects another separator than the file's ignores them, and begins a cell
/// at each of its own separators and at each line break within a text: `yes;=1+1` becomes `yes;'=1+1`.
struct FormulaGuard {
    private typealias Scalars = Substring.UnicodeScalarView

    private static let signs = "=+-@＝＋－＠".unicodeScalars
    private static let maxNumberLength = 64

    /// The separators that a spreadsheet may expect in place of the file's.
    private let otherSeparators: [Unicode.Scalar]

    init(separator: UInt8) { otherSeparators = [",", ";", "\t"].filter { $0 != Unicode.Scalar(separator) } }

    func asText(_ text: String) -> String {
        let scalars = text[...].unicodeScalars
        guard scalars.contains(where: Self.signs.contains) else { return text }
        var result = Self.beginsWithFormula(scalars) ? "'" : ""
        // The separators and line breaks since the last visible character. A cell may begin after each of them.
        var boundaries: Set<Unicode.Scalar> = []
        for index in scalars.indices {
            let scalar = scalars[index]
            if Self.isLineBreak(scalar) || otherSeparators.contains(scalar) {
                boundaries.insert(scalar)
            } else if scalar.value > 32, scalar != "\"", !boundaries.isEmpty {
                if Self.isFormula(scalars[index...], after: boundaries) { result += "'" }
                boundaries = []
            }
            result.unicodeScalars.append(scalar)
        }
        return result
    }

    private static func beginsWithFormula(_ text: Scalars) -> Bool {
        guard let first = text.first(where: { $0.value > 32 }) else { return false }
        return signs.contains(first) && !isSignedNumber(text)
    }

    /// - Parameter rest: the text from a cell's first visible character on.
    private static func isFormula(_ rest: Scalars, after boundaries: Set<Unicode.Scalar>) -> Bool {
        guard let first = rest.first, signs.contains(first) else { return false }
        if boundaries.contains(where: isLineBreak), isPlainListItem(rest) { return false }
        let start = rest.prefix(maxNumberLength + 1)
        return !boundaries.allSatisfy { boundary in
            let cell = start.prefix { $0 != boundary && !isLineBreak($0) }
            return cell.count <= maxNumberLength && isSignedNumber(cell)
        }
    }

    /// Whether the first line is like `- two eggs` or `---`. Many answers have such lines, and as formulas they can call and load nothing.
    private static func isPlainListItem(_ text: Scalars) -> Bool {
        guard text.starts(with: "- ".unicodeScalars) || text.starts(with: "--".unicodeScalars) else { return false }
        func isWordPart(_ scalar: Unicode.Scalar) -> Bool { scalar.properties.isAlphabetic || ("0"..."9").contains(scalar) }
        let line = text.prefix { !isLineBreak($0) }
        guard line.allSatisfy({ isWordPart($0) || " .,:?'’%*/-".unicodeScalars.contains($0) }) else { return false }
        // The last line runs on into the next column, so it must not end with an operator.
        return line.endIndex < text.endIndex || line.last.map { isWordPart($0) || $0 == "." } == true
    }

    private static func isLineBreak(_ scalar: Unicode.Scalar) -> Bool { scalar == "\n" || scalar == "\r" }

    /// Such as `-5`, `+0,5`, `-1.2e-3` or `-4%`.
    private static func isSignedNumber(_ scalars: Scalars) -> Bool {
        let number = String(Substring(scalars.last == "%" ? scalars.dropLast() : scalars)).replacing(",", with: ".")
        return number.utf8.allSatisfy("0123456789+-.eE".utf8.contains) && Double(number) != nil
    }
}
