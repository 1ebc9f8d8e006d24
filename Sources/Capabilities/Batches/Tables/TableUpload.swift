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
    private var decoder = TextDecoder()
    private var offset = 0

    /// What the file and the options leave open.
    var questions: [ReadingQuestion] { reader.layout.questions }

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

        let named = try await Self.encoding(in: options)
        // Among several files, the named encoding is meant for those that are not in UTF-8.
        let first = isOneOfSeveral ? .utf8 : named
        var outcome = try await Self.survey(bytes: bytes, in: first, read: read)
        if case .failure = outcome, first != named { outcome = try await Self.survey(bytes: bytes, in: named, read: read) }
        let survey: Survey
        do { survey = try outcome.get() } catch {
            throw await Self.refusal(error, ofFile: isOneOfSeveral ? hints.fileName : nil)
        }
        hints.quoteSurvey = survey.quotes
        do throws(TableError) {
            reader = try await offLoop(.parsing(TableFormat.common.count * survey.sample.count)) {
                [hints] () throws(TableError) in
                try TableReader(
                    start: survey.sample, isWhole: bytes <= Self.sampleBytes, encoding: survey.encoding, hints,
                    maxRows: manager.settings.lines)
            }
        } catch { throw APIError(error) }
        name = hints.fileName
        self.bytes = bytes
        self.read = read
        guard reader.layout.format.hasNamedFields else { return }
        var ahead = self
        while try await ahead.next() != nil {}
        reader.takeHeader(from: ahead.reader)
    }

    /// What a first pass over the whole file finds.
    private struct Survey {
        var encoding: TextEncoding
        /// The text of the first `sampleBytes`.
        var sample: [UInt8] = []
        var quotes = QuoteSurvey()
    }

    private static func survey(
        bytes: Int, in encoding: TextEncoding, read: (Range<Int>) async throws(APIError) -> [UInt8]
    ) async throws(APIError) -> Result<Survey, TextError> {
        let decoder = TextDecoder(encoding)
        var survey = Survey(encoding: encoding)
        for offset in stride(from: 0, to: bytes, by: pieceBytes) {
            let piece = try await read(offset..<offset + pieceBytes)
            if offset == 0, let advice = ForeignFormat.advice(forStart: piece) {
                throw APIError(TableError("unsupported_file", advice))
            }
            do throws(TextError) {
                try await offLoop(work(on: piece, at: offset)) { () throws(TextError) in
                    let text = try decoder.decode(piece, isLast: offset + pieceBytes >= bytes)
                    survey.quotes.consume(text)
                    if offset < sampleBytes { survey.sample += text }
                }
            } catch { return .failure(error) }
        }
        survey.encoding = decoder.encoding
        return .success(survey)
    }

    /// The first piece may load a converter.
    private static func work(on piece: [UInt8], at offset: Int) -> WorkSize {
        offset == 0 ? .loading : .parsing(2 * piece.count)
    }

    /// Has the member `question`, with which the page and a terminal ask for the encoding.
    private static func refusal(_ error: TextError, ofFile name: String?) async -> APIError {
        var refusal = APIError(TableError(error))
        if let question = await offLoop(.loading, { ReadingQuestion(encodingAfter: error, ofFile: name) }) {
            refusal.members = JSONWriter.object { root in root.object("question") { question.write(to: &$0) } }
        }
        return refusal
    }

    private static func encoding(in options: WireValue) async throws(APIError) -> TextEncoding {
        guard let name = try options.optionalText("encoding") else { return .utf8 }
        guard let encoding = await offLoop(.loading, { TextEncoding(named: name) }) else {
            throw .invalidTableField(
                "encoding",
                "a name that `iconv -l` lists on the node's machine, such as Windows-1252 or GBK, not \"\(name.excerpt)\"")
        }
        return encoding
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
        // Copies of this value must not share a decoder.
        if offset == 0 { decoder = TextDecoder(reader.encoding) }
        let work = Self.work(on: piece, at: offset)
        offset += pieceBytes
        var reading = reader
        defer { reader = reading }
        do throws(TableError) {
            return try await offLoop(work) { [decoder, isLast = offset >= bytes] () throws(TableError) in
                let text: [UInt8]
                do throws(TextError) { text = try decoder.decode(piece, isLast: isLast) } catch { throw TableError(error) }
                return try reading.consume(text, isLast: isLast)
            }
        } catch { throw APIError(error) }
    }
}

extension WireValue {
    /// A member of `table` that may be absent. Its letter case does not matter.
    fileprivate func optionalCase<Value: CaseIterable & RawRepresentable<String>>(_ field: String, of _: Value.Type)
        throws(APIError) -> Value?
    {
        guard let name = try optionalText(field) else { return nil }
        guard let value = Value.allCases.first(where: { $0.rawValue.lowercased() == name.lowercased() }) else {
            let names = Value.allCases.map { $0.rawValue }.joined(separator: ", ")
            throw .invalidTableField(field, "one of \(names), not \(name.excerpt)")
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
