/// Why a table cannot be read, or does not suit its prompt.
struct TableError: Error, Equatable {
    let code: String
    let message: String

    init(_ code: String, _ message: String) {
        self.code = code
        self.message = message
    }

    /// - Parameter place: such as `line 3`.
    static func mixed(_ format: TableFormat, with other: String, at place: String) -> TableError {
        TableError(
            "mixed_formats",
            "the file is read as \(format.title), but \(other) begins at \(place): give each format a file of its own")
    }
}
