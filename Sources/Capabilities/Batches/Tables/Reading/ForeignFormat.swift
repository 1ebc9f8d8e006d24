/// Files that people take for a table or for a batch's input, but that the node cannot read.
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
        ([0x1F, 0x8B], compressed), ([0xFD, 0x37, 0x7A, 0x58], compressed), ([0x28, 0xB5, 0x2F, 0xFD], compressed),
        ([0x37, 0x7A, 0xBC, 0xAF], compressed), (Array("BZh91AY".utf8), compressed),
        ([0x89, 0x50, 0x4E, 0x47], image("PNG")), ([0xFF, 0xD8, 0xFF], image("JPEG")),
        (Array("GIF87a".utf8), image("GIF")), (Array("GIF89a".utf8), image("GIF")),
        (Array("II*\0".utf8), image("TIFF")), (Array("MM\0*".utf8), image("TIFF")), (Array("<svg".utf8), image("SVG")),
        (Array("PAR1\u{15}".utf8), data("Parquet")), (Array("ARROW1\0".utf8), data("Arrow")),
        (Array("$FL2".utf8), data("SPSS")), (Array("$FL3".utf8), data("SPSS")), (Array("<stata_dta>".utf8), data("Stata")),
        (Array("SQLite format 3\0".utf8), data("SQLite")), ([0x89, 0x48, 0x44, 0x46], data("HDF5")),
        (Array("MATLAB 5.0 MAT".utf8), data("MATLAB")),
    ]
    /// Containers name their content after their size.
    private static let innerSignatures: [(offset: Int, text: String, advice: String)] = [
        (8, "WEBPVP8", image("WebP")), (4, "ftypheic", image("HEIC")), (8, "WAVEfmt", recording("WAV")),
        (4, "ftypM4A", recording("M4A")), (4, "ftypisom", recording("MP4")), (4, "ftypmp4", recording("MP4")),
    ]

    private static let compressed = "the file is compressed: unpack it"
    static let maxSignatureBytes = 64

    private static func image(_ name: String) -> String {
        "the file is an image (\(name)), which has no rows: export the data as CSV, or send images in a file of requests"
    }

    private static func recording(_ name: String) -> String {
        "the file is a recording (\(name)), which has no rows: put its transcript into a table"
    }

    private static func data(_ name: String) -> String { "the file has the format of \(name): export its table as CSV" }
    private static func references(_ name: String) -> String { "the file is \(name): export the references as RIS or CSV" }

    /// What a file that begins with these bytes is, and what to do with it; nil if it may be text.
    static func advice(forStart start: some Collection<UInt8>) -> String? {
        signatures.first { start.starts(with: $0.start) }?.advice
            ?? innerSignatures.first { start.dropFirst($0.offset).starts(with: $0.text.utf8) }?.advice
    }

    /// The same for the decoded lines with which a text begins.
    static func advice(forFirstLines lines: [ArraySlice<UInt8>]) -> String? {
        guard let first = lines.first?.withoutOuterSpaces else { return nil }
        let start = String(decoding: lines.joined().lazy.filter { $0 > 32 }.prefix(maxSignatureBytes), as: UTF8.self)
        let isWholeLine = lines.count > 1 && first.last == UInt8(ascii: "]")
        if start.hasPrefix("[{\"") && !isWholeLine
            || first.count == 1 && ["{\"", "[\"", "[["].contains(where: start.hasPrefix)
        {
            return "the file is one JSON document: export it as CSV, or as JSON Lines with one object on each line"
        }
        if start.hasPrefix("WEBVTT") || start.hasPrefix("100:") && start.contains(">") && first.count == 1 {
            return "the file has subtitles (WebVTT or SRT): put each passage into a cell of a table, and save that as CSV"
        }
        return advice(forStart: start.hasPrefix("<!doctype") ? Array(start.uppercased().utf8)[...] : first)
    }

    /// The same for two lines that may begin a reference.
    static func advice(forLine line: ArraySlice<UInt8>, before next: ArraySlice<UInt8>) -> String? {
        if beginsBibTeXEntry(line), (line + next).contains(UInt8(ascii: "=")) { return references("BibTeX") }
        if line.starts(with: "%0 ".utf8), next.first == UInt8(ascii: "%") { return references("EndNote's tagged format") }
        if line.starts(with: "RT ".utf8), ["SR ", "A1 ", "T1 ", "ID "].contains(where: { next.starts(with: $0.utf8) }) {
            return references("RefWorks' tagged format")
        }
        return nil
    }

    /// Whether it begins like `@article{`.
    static func beginsBibTeXEntry(_ line: ArraySlice<UInt8>) -> Bool {
        line.first == UInt8(ascii: "@") && line.dropFirst().drop(while: \.isLetter).first { $0 != 32 } == UInt8(ascii: "{")
    }
}
