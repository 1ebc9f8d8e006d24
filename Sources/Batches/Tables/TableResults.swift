import Host
import Storage

/// Joins a batch's rows with their results, which are on disk in the order in which they came.
struct TableResults {
    private struct Location {
        let path: String
        let bytes: Range<Int>
    }

    /// A page ends after this many bytes of rows, or of results.
    private static let pageRowBytes = 128 << 10
    private static let pageResultBytes = 1 << 20

    let batch: String
    /// The result of each line of the input, and how far each file has been read for that.
    private var locations: [Int: Location] = [:]
    private var scannedBytes: [String: Int] = [:]

    init(batch: String) { self.batch = batch }

    /// Finds the results that were added since the last call.
    mutating func scan(_ parts: [FilePart]) throws(StorageError) {
        for part in parts {
            let start = scannedBytes[part.path] ?? 0
            let end = try BatchRecord.scan(part, from: start) { locations[$0.line] = Location(path: part.path, bytes: $1) }
            scannedBytes[part.path] = end
        }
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
            if let location = row.line.flatMap({ locations[$0] }) {
                row.answer = task.answer(inResult: try FilePart(path: location.path, bytes: .max).read(location.bytes))
                resultBytes += location.bytes.count
            }
            rows.append(row)
            next += line.count + 1
        }
        return (rows, next < file.bytes && !rows.isEmpty ? next : nil)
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
