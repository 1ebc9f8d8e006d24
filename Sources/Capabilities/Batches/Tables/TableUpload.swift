import API
import APITypes
import Base
import OperatingSystem
import Transport

/// An uploaded file, read as a table from whichever node stores it.
struct TableUpload {
    private static let pieceBytes = 128 << 10
    /// A short record with named fields can become a wide row.
    private static let namedFieldsPieceBytes = 32 << 10
    /// The layout is found in this many bytes.
    private static let sampleBytes = 512 << 10

    let name: String
    let bytes: Int
    private let read: (Range<Int>) async throws(APIError) -> [UInt8]
    private(set) var reader: TableReader
    /// What the file and the options leave open.
    let questions: [ReadingQuestion]
    private var offset = 0

    /// - Parameters:
    ///   - options: the request's member `table`.
    ///   - names: the columns that the prompt names.
    ///   - metadata: the file's object.
    init(
        _ id: StoredObjectID, metadata: WireValue, options: WireValue, names: [String], isOneOfSeveral: Bool,
        _ batches: BatchesCapability, _ call: HTTPCall
    ) async throws(APIError) {
        let bytes = max(metadata["bytes"]?.integer ?? 0, 0)
        let manager = try batches.requireManager()
        guard bytes <= manager.files.limits.fileBytes else {
            throw BatchesCapability.tooLarge(manager.files.limits.fileBytes)
        }
        func read(_ range: Range<Int>) async throws(APIError) -> [UInt8] {
            try await batches.content(of: id, range.clamped(to: 0..<bytes), call)
        }
        var hints = try Self.hints(options)
        hints.fileName = metadata["filename"]?.text ?? ""
        hints.names = names

        let start = try await read(0..<Self.sampleBytes)
        if let advice = ForeignFormat.advice(forStart: start) { throw APIError(TableError("unsupported_file", advice)) }
        let given = try options.optionalCase("encoding", of: TextEncoding.self, advice: "Save other files in UTF-8")
        let utf16 = TextEncoding.utf16(ofStart: start)
        // Among several files, an encoding of single bytes is meant for those that are not in Unicode.
        let fallback = isOneOfSeveral && given?.highCharacters != nil ? given : nil
        let known = fallback == nil ? given ?? utf16 : utf16
        var survey = EncodingSurvey()
        var decoder = TextDecoder(known ?? .utf8)
        for offset in stride(from: 0, to: bytes, by: Self.pieceBytes) {
            let piece = try await read(offset..<offset + Self.pieceBytes)
            await offLoop(.parsing(2 * piece.count)) {
                if known ?? .utf8 == .utf8 { survey.consume(piece) }
                hints.quoteSurvey.consume(Array(decoder.decode(piece)[...].withoutByteOrderMark))
            }
        }
        do throws(TableError) {
            let surveyed = try survey.finish(mustBeUTF8: known == .utf8, otherwise: fallback)
            reader = try await offLoop(.parsing(TableFormat.common.count * start.count)) {
                [hints] () throws(TableError) in
                try TableReader(
                    start: start, isWhole: start.count == bytes, encoding: known ?? surveyed, hints,
                    maxRows: manager.settings.lines)
            }
        } catch { throw APIError(error) }
        questions = [fallback == nil ? survey.question : nil].compactMap(\.self) + reader.layout.questions
        name = hints.fileName
        self.bytes = bytes
        self.read = read
        guard reader.layout.format.hasNamedFields else { return }
        var ahead = self
        while try await ahead.next() != nil {}
        reader.takeHeader(from: ahead.reader)
    }

    private static func hints(_ options: WireValue) throws(APIError) -> TableLayout.Hints {
        var hints = TableLayout.Hints()
        hints.format = try options.optionalCase("format", of: TableFormat.self)
        hints.quotes = try options.optionalCase("quotes", of: QuoteStyle.self)
        hints.headerRow = try options.optionalInteger("header_row", in: 0...TableLayout.maxHeaderRow)
        hints.dataRow = try options.optionalInteger("data_row", in: 1...TableLayout.maxDataRow)
        hints.repeatedHeadings = try options.optionalCase("repeated_headings", of: RepeatedHeadingsRule.self)
        hints.hasTask = options["model"] != nil
        return hints
    }

    /// The next rows, perhaps none; nil at the end.
    mutating func next() async throws(APIError) -> [[String]]? {
        guard offset < bytes else { return nil }
        let pieceBytes = reader.layout.format.hasNamedFields ? Self.namedFieldsPieceBytes : Self.pieceBytes
        let piece = try await read(offset..<offset + pieceBytes)
        offset += pieceBytes
        var reading = reader
        defer { reader = reading }
        do throws(TableError) {
            return try await offLoop(.parsing(2 * piece.count)) { [isLast = offset >= bytes] () throws(TableError) in
                try reading.consume(piece, isLast: isLast)
            }
        } catch { throw APIError(error) }
    }
}

extension WireValue {
    /// A member of `table` that may be absent. Its letter case does not matter.
    fileprivate func optionalCase<Value: CaseIterable & RawRepresentable<String>>(
        _ field: String, of _: Value.Type, advice: String? = nil
    )
        throws(APIError) -> Value?
    {
        guard let name = try optionalText(field) else { return nil }
        guard let value = Value.allCases.first(where: { $0.rawValue.lowercased() == name.lowercased() }) else {
            let names = Value.allCases.map { $0.rawValue }.joined(separator: ", ")
            throw .invalidTableField(field, "one of \(names), not \(name.excerpt)" + (advice.map { ". \($0)" } ?? ""))
        }
        return value
    }

    /// A member of `table` that may be absent.
    func optionalInteger(_ field: String, in range: ClosedRange<Int>) throws(APIError) -> Int? {
        guard let value = self[field], !value.isNull else { return nil }
        guard let number = value.integer, range.contains(number) else {
            throw .invalidTableField(field, "a number from \(range.lowerBound) to \(range.upperBound)")
        }
        return number
    }
}
