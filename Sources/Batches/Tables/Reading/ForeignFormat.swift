/// Files that people take for a table or for a batch's input, although they are not plain text.
enum ForeignFormat {
    private static let signatures: [(start: [UInt8], advice: String)] = [
        (
            [0x50, 0x4B, 3, 4],
            "the file is a workbook or another ZIP archive: drop an .xlsx on the node's page, or save the sheet as CSV"
        ),
        (
            [0xD0, 0xCF, 0x11, 0xE0],
            "the file is an old .xls workbook, or has a password: save it as CSV, or as .xlsx for the node's page"
        ),
        (Array("%PDF-".utf8), "the file is a PDF, which has no rows: put its text into a table, and save that as CSV"),
        (Array(#"{\rtf"#.utf8), "the file is rich text: save it as plain text or CSV"),
        (Array("<?xml".utf8), "the file is XML: open it in a spreadsheet, and save it as CSV"),
        (Array("<html".utf8), "the file is a web page: open it in a spreadsheet, and save it as CSV"),
        (Array("<!DOCTYPE".utf8), "the file is a web page: open it in a spreadsheet, and save it as CSV"),
        ([0x1F, 0x8B], "the file is compressed: unpack it"),
    ]

    /// What a file that begins with these bytes is, and what to do with it; nil if it may be text.
    static func advice(forStart start: some Collection<UInt8>) -> String? {
        signatures.first { start.starts(with: $0.start) }?.advice
    }
}
