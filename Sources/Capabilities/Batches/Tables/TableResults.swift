import Base
import OperatingSystem
import Storage

/// Joins a batch's rows with their results, which are on disk in the order in which they came.
struct TableResults {
    /// Where a result is. Compact, because there may be millions.
    private struct Location {
        var start = 0
        /// 0 while the line has no result.
        var bytes: Int32 = 0
        var fileIndex: Int32 = 0
    }

    /// What a page of a batch that has ended holds.
    private struct PageDigest {
        let groupSizes: [RowGroup: Int]
        let next: Int
    }

    /// With this many counts in all digests, no more are kept. Searches then read the further pages.
    private static let maxDigestCounts = 100_000
    /// A page ends after this many bytes of rows, or of results.
    private static let pageRowBytes = 128 << 10
    private static let pageResultBytes = 1 << 20

    let batch: String
    /// By the line's number in the input, minus one.
    private var locations: [Location]
    /// The result files, as far as they have been read.
    private var scanned: [FilePart] = []
    /// By the page's position. The last page has none, so that a search always ends at a page.
    private var digests: [Int: PageDigest] = [:]
    private var digestCounts = 0

    init(batch: String, lineCount: Int) {
        self.batch = batch
        locations = Array(repeating: Location(), count: lineCount)
    }

    /// Finds the results that were added since the last call.
    mutating func scan(_ parts: [FilePart]) throws(StorageError) {
        for part in parts {
            let index = scanned.firstIndex { $0.path == part.path } ?? scanned.count
            if index == scanned.count { scanned.append(FilePart(path: part.path, bytes: 0)) }
            let end = try BatchRecord.scan(part, from: scanned[index].bytes) { record, range in
                guard locations.indices.contains(record.line - 1) else { return }
                locations[record.line - 1] = Location(
                    start: range.lowerBound, bytes: Int32(clamping: range.count), fileIndex: Int32(index))
            }
            scanned[index].bytes = end
        }
    }

    /// Returns nil if the line has none yet.
    private func result(ofLine line: Int) throws(StorageError) -> [UInt8]? {
        guard locations.indices.contains(line - 1), locations[line - 1].bytes > 0 else { return nil }
        let location = locations[line - 1]
        return try scanned[Int(location.fileIndex)].read(location.start..<location.start + Int(location.bytes))
    }

    /// - Parameter offset: where a row begins in `file`.
    /// - Returns: at least one row, and where the next begins if there is one.
    func page(of file: FilePart, from offset: Int, _ task: TableTask) throws(StorageError) -> (rows: [TableRow], next: Int?)
    {
        var rows: [TableRow] = []
        var next = offset
        var resultBytes = 0
        for line in try wholeLines(of: file, from: offset).split(separator: 10) where resultBytes < Self.pageResultBytes {
            guard var row = JSONCoding.decode(TableRow.self, line) else {
                throw StorageError(.damaged, "\(file.path) has no row at byte \(next)")
            }
            if let number = row.line, let result = try result(ofLine: number) {
                let parsed = try? WireJSON.parse(result, limits: ParseLimits(bytes: result.count))
                row.answer = task.answer(inResult: parsed)
                row.origin = AnswerOrigin(result: parsed)
                resultBytes += result.count
            }
            rows.append(row)
            next += line.count + 1
        }
        return (rows, next < file.bytes && !rows.isEmpty ? next : nil)
    }

    /// Notes what a page holds. Its batch must have ended.
    mutating func digest(_ rows: [TableRow], at position: Int, next: Int, of table: BatchTable) {
        guard digests[position] == nil, digestCounts < Self.maxDigestCounts else { return }
        let census = RowCensus(table)
        let groups = rows.flatMap { RowGroup.groups(of: $0, census, choices: table.task.choices) }
        let sizes = Dictionary(groups.map { ($0, 1) }, uniquingKeysWith: +)
        digests[position] = PageDigest(groupSizes: sizes, next: next)
        digestCounts += sizes.count
    }

    /// Moves a position past the pages that are known to have no row which a search wants.
    func pass(from position: inout Int, for search: RowSearch) -> RowSearch.Passed {
        var passed = RowSearch.Passed()
        while let digest = digests[position] {
            let matches = digest.groupSizes[search.group] ?? 0
            guard passed.matches + matches <= search.skip else { break }
            passed.rows += digest.groupSizes[.all] ?? 0
            passed.matches += matches
            position = digest.next
        }
        return passed
    }

    private func wholeLines(of file: FilePart, from offset: Int) throws(StorageError) -> ArraySlice<UInt8> {
        var bytes: [UInt8] = []
        var position = offset
        while position < file.bytes {
            let piece = try file.read(position..<min(position + Self.pageRowBytes, file.bytes))
            if let end = piece.lastIndex(of: 10) { return bytes[...] + piece[...end] }
            bytes += piece
            position += piece.count
        }
        return []
    }
}
