import Base

struct NamedField {
    let name: String
    var text: String
}

/// Reads records that name their fields, from UTF-8 in pieces that may end anywhere. Each new name adds a column.
struct FieldReader {
    private static let maxColumns = 500
    private static let maxValuesOfObject = 100_000

    private(set) var header: [String]
    private var indices: [String: Int]
    private var headerBytes = 0
    /// Nil for JSON Lines.
    private var tagged: TaggedReader?
    private var line: [UInt8] = []
    private var number = 1
    private var followsCarriageReturn = false

    init(_ format: TableFormat) {
        tagged = TagDialect.all.first { $0.format == format }.map(TaggedReader.init)
        header = tagged == nil ? [] : TagDialect.mainColumns
        indices = Dictionary(uniqueKeysWithValues: zip(header, header.indices))
    }

    var notes: [String] { tagged?.omitted.notes ?? [] }

    /// Appends the records that these bytes complete, also if it throws.
    mutating func consume(_ bytes: ArraySlice<UInt8>, into records: inout [TableRecord]) throws(TableError) {
        for byte in bytes {
            defer { followsCarriageReturn = byte == 13 }
            if byte.isLineEnd {
                if byte == 13 || !followsCarriageReturn { try endLine(&records) }
                continue
            }
            guard line.count < RecordReader.maxRowBytes else {
                throw TableError(
                    "row_too_long", "line \(number) has more than \(RecordReader.maxRowBytes >> 20) MiB: shorten it")
            }
            line.append(byte)
        }
    }

    mutating func finish(into records: inout [TableRecord]) throws(TableError) {
        try endLine(&records)
        for fields in try tagged?.finish() ?? [] { try add(fields, to: &records) }
    }

    private mutating func endLine(_ records: inout [TableRecord]) throws(TableError) {
        let text = line[...].withoutByteOrderMark
        if let completed = try tagged?.take(text, number: number) {
            for fields in completed { try add(fields, to: &records) }
        } else if let fields = try members(of: text) {
            try add(fields, to: &records)
        }
        line = []
        number += 1
    }

    private mutating func add(_ fields: [NamedField], to records: inout [TableRecord]) throws(TableError) {
        var cells: [String] = []
        for field in fields {
            let index = try column(named: field.name)
            cells += repeatElement("", count: max(0, index + 1 - cells.count))
            cells[index] = field.text
        }
        records.append(TableRecord(number: number, cells: cells))
    }

    private mutating func column(named name: String) throws(TableError) -> Int {
        if let index = indices[name] { return index }
        headerBytes += name.utf8.count
        guard header.count < Self.maxColumns, headerBytes <= TableLayout.maxHeaderBytes else {
            throw TableError(
                "too_many_columns",
                "up to line \(number), the fields have more than \(Self.maxColumns) different names, or "
                    + "\(TableLayout.maxHeaderBytes >> 10) KiB of them: keep only the fields that you need")
        }
        indices[name] = header.count
        header.append(name)
        return header.count - 1
    }

    /// A nested value stays JSON.
    private func members(of text: ArraySlice<UInt8>) throws(TableError) -> [NamedField]? {
        guard !text.withoutOuterSpaces.isEmpty else { return nil }
        var limits = ParseLimits()
        limits.items = Self.maxValuesOfObject
        let advice = "JSON Lines has one whole object on each line"
        let object: WireValue
        do throws(WireError) { object = try WireJSON.parse(Array(text), limits: limits) } catch {
            throw TableError("invalid_json", "line \(number) cannot be read (\(error.message)): \(advice)")
        }
        guard let pairs = object.pairs else { throw TableError("invalid_json", "line \(number) is no object: \(advice)") }
        if object["custom_id"] != nil, object["body"]?.isObject == true {
            throw TableError(
                "unsupported_file",
                "line \(number) is a request, not a row: submit JSON Lines of requests by themselves, without a model and a prompt"
            )
        }
        return pairs.map { pair in
            let text = pair.value.isNull ? "" : pair.value.text ?? String(decoding: pair.value.json, as: UTF8.self)
            return NamedField(name: pair.name, text: text)
        }
    }
}
