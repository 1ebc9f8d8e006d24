/// Reads a whole file, to find quotes that do not follow RFC 4180. The only such quote may be in its last row.
struct QuoteSurvey {
    private var escapes = EscapeSurvey()
    private var tabs = TabSurvey()

    mutating func consume(_ bytes: [UInt8]) {
        for byte in bytes {
            escapes.take(byte)
            tabs.take(byte)
        }
    }

    func style(for format: TableFormat) -> QuoteStyle {
        if case .decided(.backslash) = escapes.state { return .backslash }
        var ended = tabs
        ended.take(10)
        return format == .tab && ended.isRegular && ended.hasOpenQuote ? .text : .doubled
    }
}

private let quote = UInt8(ascii: "\"")

/// The first quote within a quoted cell shows how the file writes them all.
private struct EscapeSurvey {
    enum State {
        case cellStart, plain, quoted, afterBackslash, afterQuote, afterBackslashAndQuote
        case decided(QuoteStyle)
    }

    private(set) var state = State.cellStart

    private static func endsCell(_ byte: UInt8) -> Bool {
        byte < 32 || byte == UInt8(ascii: ",") || byte == UInt8(ascii: ";") || byte == UInt8(ascii: "|")
    }

    mutating func take(_ byte: UInt8) {
        switch state {
        case .decided: break
        case .cellStart where byte == quote: state = .quoted
        case .afterQuote where byte == quote: state = .decided(.doubled)
        case .cellStart, .plain, .afterQuote: state = Self.endsCell(byte) || byte == 32 ? .cellStart : .plain
        case .quoted where byte == quote: state = .afterQuote
        case .quoted: if byte == UInt8(ascii: "\\") { state = .afterBackslash }
        case .afterBackslash: state = byte == quote ? .afterBackslashAndQuote : .quoted
        case .afterBackslashAndQuote where byte == quote: state = .quoted
        case .afterBackslashAndQuote: state = Self.endsCell(byte) ? .cellStart : .decided(.backslash)
        }
    }
}

/// If all lines have the same number of tabs, a quote that stays open does not join them.
private struct TabSurvey {
    private(set) var isRegular = true
    /// Whether a cell with a word begins with a quote, and does not close it.
    private(set) var hasOpenQuote = false
    private var headerTabs = 0
    private var lineTabs = 0
    private var cellBytes = 0
    /// These two are counted only in a cell that begins with a quote. Each letter of the alphabet has a bit.
    private var quotes = 0
    private var letters: UInt32 = 0

    mutating func take(_ byte: UInt8) {
        guard isRegular else { return }
        guard byte == 9 || byte.isLineEnd else {
            if byte == quote, cellBytes == 0 || quotes > 0 { quotes += 1 }
            if quotes > 0, byte.isLetter { letters |= 1 << (byte % 32) }
            cellBytes += 1
            return
        }
        if quotes % 2 == 1, letters.nonzeroBitCount > 1 { hasOpenQuote = true }
        if byte == 9 {
            lineTabs += 1
        } else if lineTabs + cellBytes > 0 {
            if headerTabs == 0 { headerTabs = lineTabs }
            isRegular = lineTabs == headerTabs && (headerTabs > 0 || !hasOpenQuote)
            lineTabs = 0
        }
        cellBytes = 0
        quotes = 0
        letters = 0
    }
}
