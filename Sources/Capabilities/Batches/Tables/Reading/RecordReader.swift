/// A row of a file that is not empty.
struct TableRecord: Equatable {
    /// The row's number in a spreadsheet, from 1.
    let number: Int
    var cells: [String]
    var beginsWithQuote = false

    /// The number of cells up to the last one that has text.
    var extent: Int { cells.lastIndex { !$0.isBlank }.map { $0 + 1 } ?? 0 }
    var filledCells: Int { cells.count { !$0.isBlank } }
    /// Sentences in a single column also have commas, but a space follows each.
    var isProse: Bool { cells.dropFirst().contains { $0.hasPrefix(" ") } }
    var excerpt: String { cells.filter { !$0.isBlank }.joined(separator: " | ").excerpt }
}

extension String {
    var isBlank: Bool { unicodeScalars.allSatisfy { $0.value <= 32 || $0.properties.isWhitespace } }
}

/// Splits UTF-8 into records as RFC 4180 does, in pieces that may end anywhere.
///
/// It also accepts any kind of line end, spaces around a quoted cell, and quotes within a cell that cannot hide its end.
struct RecordReader {
    private enum State {
        case plain
        case quoted
        case afterBackslash
        /// After a quote within quotes, and this many spaces. The next byte tells whether it has closed the cell.
        case afterQuote(spaces: Int)
    }

    static let maxRowBytes = 4 << 20
    /// As many as a spreadsheet has.
    static let maxColumns = 16_384

    private static let quote = UInt8(ascii: "\"")
    private static let space = UInt8(ascii: " ")
    private static let backslash = UInt8(ascii: "\\")

    private let separator: UInt8?
    private let quotes: QuoteStyle
    private var state = State.plain
    private var number = 1
    private var cells: [String] = []
    private var cell: [UInt8] = []
    private var rowBytes = 0
    private var beginsWithQuote = false
    /// Whether the cell has nothing but spaces so far, and how many stood before its opening quote.
    private var isAtCellStart = true
    private var spacesBeforeQuote = 0
    private var followsCarriageReturn = false

    init(_ format: TableFormat, quotes: QuoteStyle = .doubled) {
        separator = format.separator
        self.quotes = quotes
    }

    /// Appends the records that these bytes complete, also if it throws.
    mutating func consume(_ bytes: some Sequence<UInt8>, into records: inout [TableRecord]) throws(TableError) {
        for byte in bytes {
            if followsCarriageReturn {
                followsCarriageReturn = false
                if byte == 10 { continue }
            }
            try countRowByte()
            switch state {
            case .plain: try takePlain(byte, &records)
            case .quoted where byte == Self.backslash && quotes == .backslash: state = .afterBackslash
            case .afterBackslash:
                cell += byte == Self.quote ? [byte] : [Self.backslash, byte]
                state = .quoted
            case .quoted: if byte == Self.quote { state = .afterQuote(spaces: 0) } else { cell.append(byte) }
            case .afterQuote(let spaces): try takeAfterQuote(byte, spaces: spaces, &records)
            }
        }
    }

    mutating func finish(into records: inout [TableRecord]) throws(TableError) {
        switch state {
        case .quoted, .afterBackslash: throw unclosedQuote
        case .plain, .afterQuote: try endRow(&records)
        }
    }

    private mutating func countRowByte() throws(TableError) {
        rowBytes += 1
        guard rowBytes > Self.maxRowBytes else { return }
        throw TableError(
            "row_too_long", "row \(number) has more than \(Self.maxRowBytes >> 20) MiB: shorten it, or close its quotes")
    }

    private func endsCell(_ byte: UInt8) -> Bool { byte == separator || byte == 10 || byte == 13 }

    private mutating func takePlain(_ byte: UInt8, _ records: inout [TableRecord]) throws(TableError) {
        if byte == separator {
            try endCell()
        } else if endsCell(byte) {
            followsCarriageReturn = byte == 13
            try endRow(&records)
        } else if byte == Self.quote, isAtCellStart, quotes != .text {
            if cells.isEmpty { beginsWithQuote = true }
            spacesBeforeQuote = cell.count
            cell.removeAll(keepingCapacity: true)
            isAtCellStart = false
            state = .quoted
        } else {
            if byte != Self.space { isAtCellStart = false }
            cell.append(byte)
        }
    }

    private mutating func takeAfterQuote(_ byte: UInt8, spaces: Int, _ records: inout [TableRecord]) throws(TableError) {
        if byte == Self.quote, spaces == 0 {
            cell.append(byte)
            state = .quoted
            return
        }
        if byte == Self.space, byte != separator {
            state = .afterQuote(spaces: spaces + 1)
            return
        }
        if !endsCell(byte) { try restoreQuotes(followedBySpaces: spaces) }
        state = .plain
        try takePlain(byte, &records)
    }

    /// Text after the closing quote shows that the quotes are part of the cell, as in `"No," she said`.
    private mutating func restoreQuotes(followedBySpaces spaces: Int) throws(TableError) {
        // Then the quote may as well be the opening one of a later cell.
        guard !cell.contains(where: endsCell) else { throw unclosedQuote }
        let inner = cell.flatMap { $0 == Self.quote ? [$0, $0] : [$0] }
        cell = Array(repeating: Self.space, count: spacesBeforeQuote)
        cell += [Self.quote] + inner + [Self.quote]
        cell += repeatElement(Self.space, count: spaces)
    }

    private var unclosedQuote: TableError {
        TableError(
            "unclosed_quote",
            "row \(number), column \(cells.count + 1) begins with a quote that is not closed at the cell's end: "
                + "close it, and write a quote within the cell twice. If quotes are text or follow a backslash, set `quotes`"
        )
    }

    private mutating func endCell() throws(TableError) {
        guard cells.count < Self.maxColumns else { throw .tooManyColumns(inRow: number) }
        cells.append(String(decoding: cell, as: UTF8.self))
        cell.removeAll(keepingCapacity: true)
        isAtCellStart = true
    }

    private mutating func endRow(_ records: inout [TableRecord]) throws(TableError) {
        try endCell()
        if !cells.allSatisfy(\.isBlank) {
            records.append(TableRecord(number: number, cells: cells, beginsWithQuote: beginsWithQuote))
        }
        cells = []
        beginsWithQuote = false
        number += 1
        rowBytes = 0
    }
}
