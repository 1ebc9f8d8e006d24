import API
import Base
import Host
import Transport

/// An uploaded file, read as a table from whichever node stores it.
struct TableUpload {
    private static let pieceBytes = 128 << 10
    /// The layout is found in this many bytes.
    private static let sampleBytes = 512 << 10

    private let bytes: Int
    private let read: (Range<Int>) async throws(APIError) -> [UInt8]
    private(set) var reader: TableReader
    private var offset = 0

    /// - Parameters:
    ///   - options: the request's member `table`.
    ///   - names: the columns that the prompt names.
    init(_ file: String, options: WireValue, names: [String], _ batches: BatchesCapability, _ call: HTTPCall)
        async throws(APIError)
    {
        let id = try batches.fileID(file)
        let metadata = try await batches.fetchMetadata(of: id, call)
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
        var encoding = TextEncoding.utf16(ofStart: start)
        var survey = EncodingSurvey()
        for offset in stride(from: 0, to: encoding == nil ? bytes : 0, by: Self.pieceBytes) {
            survey.consume(try await read(offset..<offset + Self.pieceBytes))
        }
        do throws(TableError) {
            if encoding == nil { encoding = try survey.finish() }
            reader = try await offLoop(.parsing(TableFormat.allCases.count * start.count)) {
                [encoding, hints] () throws(TableError) in
                try TableReader(
                    start: start, isWhole: start.count == bytes, encoding: encoding ?? .utf8, hints,
                    maxRows: manager.settings.lines)
            }
        } catch { throw APIError(error) }
        self.bytes = bytes
        self.read = read
    }

    private static func hints(_ options: WireValue) throws(APIError) -> TableLayout.Hints {
        var hints = TableLayout.Hints()
        if let name = try options.optionalText("format") {
            hints.format = TableFormat(rawValue: name)
            guard hints.format != nil else {
                throw .invalidTableField("format", "one of \(TableFormat.allCases.map(\.rawValue).joined(separator: ", "))")
            }
        }
        hints.headerRow = try options.optionalInteger("header_row", in: 0...TableLayout.maxHeaderRow)
        return hints
    }

    /// The next rows, perhaps none; nil at the end.
    mutating func next() async throws(APIError) -> [[String]]? {
        guard offset < bytes else { return nil }
        let piece = try await read(offset..<offset + Self.pieceBytes)
        offset += Self.pieceBytes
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
    /// A member of `table` that may be absent.
    func optionalInteger(_ field: String, in range: ClosedRange<Int>) throws(APIError) -> Int? {
        guard let value = self[field], !value.isNull else { return nil }
        guard let number = value.integer, range.contains(number) else {
            throw .invalidTableField(field, "a number from \(range.lowerBound) to \(range.upperBound)")
        }
        return number
    }
}
