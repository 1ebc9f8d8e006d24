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
    private var recordLine = 0
    private var recordBytes = 0
    private var followsEmptyLine = false
    /// The numbers of the lines with text since the last record, and the most that stood before any record.
    private var strayLines: [Int] = []
    private var mostStrayLines = 0

    init(_ dialect: TagDialect) { self.dialect = dialect }

    /// Returns the record that a line completes.
    mutating func take(_ line: ArraySlice<UInt8>, number: Int) throws(TableError) -> [NamedField]? {
        let text = line.withoutOuterSpaces
        defer { followsEmptyLine = text.isEmpty }
        guard !text.isEmpty else { return nil }
        let mayHaveEnded = dialect.endTag == nil && (followsEmptyLine || !strayLines.isEmpty) && line.first != 32
        if fields.isEmpty || dialect.endTag == nil { try checkFormat(of: line, number: number) }
        guard let (tag, value) = dialect.split(line) else {
            if fields.isEmpty || mayHaveEnded { try omit(text, number: number) } else { try continueField(with: text) }
            return nil
        }
        if fields.isEmpty, dialect.fileTags.contains(tag) { return nil }
        if tag == dialect.endTag {
            let record = endRecord()
            // A file without a last line end was joined with the next.
            if let (tag, value) = dialect.split(value.withoutByteOrderMark) { try add(tag, value, number: number) }
            return record
        }
        let record = dialect.endTag == nil && tag == firstTag ? endRecord() : nil
        try add(tag, value, number: number)
        return record
    }

    mutating func finish() throws(TableError) -> [NamedField]? {
        guard fields.isEmpty || dialect.endTag == nil else { throw missingEnd }
        guard strayLines.count <= max(mostStrayLines, Self.maxLinesAfterLastRecord) else { throw strayText }
        return endRecord()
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
        strayLines.append(number)
        guard strayLines.count <= Self.maxLinesBetweenRecords else { throw strayText }
        let isRecordNumber = text.allSatisfy { $0.isDecimalDigit || $0 == UInt8(ascii: ".") }
        if !isRecordNumber { omitted.add(String(decoding: text, as: UTF8.self), at: "line \(number)") }
    }

    private mutating func endRecord() -> [NamedField]? {
        let record = fields.isEmpty ? nil : dialect.fields(of: fields)
        fields = []
        recordBytes = 0
        return record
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
