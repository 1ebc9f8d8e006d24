/// Why a table cannot be read, or does not suit its prompt.
struct TableError: Error, Equatable {
    let code: String
    let message: String

    init(_ code: String, _ message: String) {
        self.code = code
        self.message = message
    }
}
