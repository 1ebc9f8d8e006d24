/// Joins the tagged lines of RIS, PubMed or Web of Science into records.
struct TaggedReader {
    /// Databases write a few lines of their own around each record. More are something else.
    static let maxLinesBetweenRecords = 30
    private static let maxLinesAfterLastRecord = 1
    private static let maxFields = 100_000

    private let dialect: TagDialect
    private(set) var omitted = OmittedText()
    private var firstTag: String?
    private var fields: [NamedField] = []
    /// The last record, until the next begins. Ovid writes further fields of a record after its end.
    private var ended: [NamedField]?
    /// False between records, where `fields` belong to `ended`.
    private var isInRecord = false
    private var recordLine = 0
    private var recordBytes = 0
    private var followsEmptyLine = false
    /// The numbers of the lines with text since the last record, and the most that stood before any record.
    private var strayLines: [Int] = []
    private var mostStrayLines = 0

    init(_ dialect: TagDialect) { self.dialect = dialect }

    /// Returns the records that a line completes.
    mutating func take(_ line: ArraySlice<UInt8>, number: Int) throws(TableError) -> [[NamedField]] {
        let text = line.withoutOuterSpaces
        defer { followsEmptyLine = text.isEmpty }
        guard !text.isEmpty else { return [] }
        let mayHaveEnded = dialect.endTag == nil && (followsEmptyLine || !strayLines.isEmpty) && line.first != 32
        if !isInRecord || dialect.endTag == nil { try checkFormat(of: line, number: number) }
        guard let (tag, value) = dialect.split(line) else {
            if !isInRecord || mayHaveEnded { try omit(text, number: number) } else { try continueField(with: text) }
            return []
        }
        if !isInRecord, dialect.fileTags.contains(tag) { return [] }
        guard tag == dialect.endTag else { return try takeField(tag, value, number: number) }
        let records = takeEndTag()
        // A file without a last line end was joined with the next.
        guard let (tag, value) = dialect.split(value.withoutByteOrderMark) else { return records }
        return records + (try takeField(tag, value, number: number))
    }

    mutating func finish() throws(TableError) -> [[NamedField]] {
        guard !isInRecord || dialect.endTag == nil else { throw missingEnd }
        guard strayLines.count <= max(mostStrayLines, Self.maxLinesAfterLastRecord) else { throw strayText }
        return endRecord()
    }

    private mutating func takeField(_ tag: String, _ value: ArraySlice<UInt8>, number: Int) throws(TableError)
        -> [[NamedField]]
    {
        let beginsRecord = tag == firstTag && (dialect.endTag == nil || ended != nil)
        let records = beginsRecord ? endRecord() : []
        try add(tag, value, number: number)
        if ended == nil || dialect.isTitleOrAbstract(tag) { isInRecord = true }
        return records
    }

    private mutating func takeEndTag() -> [[NamedField]] {
        guard firstTag == dialect.singleTag else { return endRecord() }
        guard isInRecord else { return [] }
        // If a record is still held, this one has lacked its first tag.
        let earlier = ended.map(dialect.fields)
        ended = fields
        clearFields()
        return earlier.map { [$0] } ?? []
    }

    private func checkFormat(of line: ArraySlice<UInt8>, number: Int) throws(TableError) {
        let other = ForeignFormat.beginsBibTeXEntry(line) ? "BibTeX" : TagDialect.format(beginningWith: line)?.title
        if let other, other != dialect.format.title { throw .mixed(dialect.format, with: other, at: "line \(number)") }
    }

    private mutating func add(_ tag: String, _ value: ArraySlice<UInt8>, number: Int) throws(TableError) {
        if tag == dialect.singleTag, fields.contains(where: { $0.name == tag }) { throw missingEnd }
        if fields.isEmpty { recordLine = number }
        firstTag = firstTag ?? tag
        mostStrayLines = max(mostStrayLines, strayLines.count)
        strayLines = []
        fields.append(NamedField(name: tag, text: ""))
        try continueField(with: value)
    }

    private mutating func continueField(with text: ArraySlice<UInt8>) throws(TableError) {
        let last = fields.count - 1
        let separator = dialect.listTags.contains(fields[last].name) ? "; " : " "
        recordBytes += text.count + separator.utf8.count
        guard recordBytes <= RecordReader.maxRowBytes, fields.count <= Self.maxFields else {
            throw TableError(
                "row_too_long",
                "the record at line \(recordLine) has more than \(RecordReader.maxRowBytes >> 20) MiB or \(Self.maxFields) "
                    + "fields: shorten it")
        }
        if !fields[last].text.isEmpty { fields[last].text += separator }
        fields[last].text += String(decoding: text, as: UTF8.self)
    }

    private mutating func omit(_ text: ArraySlice<UInt8>, number: Int) throws(TableError) {
        if dialect.endTag == nil || !Self.isLink(text) { strayLines.append(number) }
        guard strayLines.count <= Self.maxLinesBetweenRecords else { throw strayText }
        let isRecordNumber = text.allSatisfy { $0.isDecimalDigit || $0 == UInt8(ascii: ".") }
        if !isRecordNumber { omitted.add(String(decoding: text, as: UTF8.self), at: "line \(number)") }
    }

    /// Such as `Link to the full text: https://…`. A record may be followed by any number of them.
    private static func isLink(_ text: ArraySlice<UInt8>) -> Bool {
        let label = text.prefix { $0.isLetter || $0 == 32 }
        let rest = text[label.endIndex...]
        return text.starts(with: "Link to ".utf8) || rest.starts(with: "://".utf8) || rest.starts(with: ": http".utf8)
    }

    private mutating func endRecord() -> [[NamedField]] {
        let all = (ended ?? []) + fields
        ended = nil
        clearFields()
        return all.isEmpty ? [] : [dialect.fields(of: all)]
    }

    private mutating func clearFields() {
        fields = []
        isInRecord = false
        recordBytes = 0
    }

    private var missingEnd: TableError {
        let advice = dialect.endTag.map { "add its line \($0)" } ?? "begin the next with its line \(firstTag ?? "")"
        return TableError(
            "unclosed_record",
            "the record at line \(recordLine), read as \(dialect.format.title), has no end: export the file again, or \(advice)"
        )
    }

    private var strayText: TableError { .mixed(dialect.format, with: "other text", at: "line \(strayLines[0])") }
}
