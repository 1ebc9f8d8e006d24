/// The encodings in which spreadsheets and shells save text.
enum TextEncoding: String, CaseIterable, Sendable {
    case utf8 = "UTF-8"
    case utf16LittleEndian = "UTF-16LE"
    case utf16BigEndian = "UTF-16BE"
    case windows1252 = "Windows-1252"

    static let utf8Mark: [UInt8] = [0xEF, 0xBB, 0xBF]
    /// How many bytes `utf16(ofStart:)` needs.
    static let utf16MarkBytes = 2

    /// Recognizes UTF-16 by its byte order mark, or by the zero byte of a first character in ASCII.
    static func utf16(ofStart start: some Collection<UInt8>) -> TextEncoding? {
        let first = Array(start.prefix(utf16MarkBytes))
        guard first.count == utf16MarkBytes else { return nil }
        return switch (first[0], first[1]) {
        case (0xFF, 0xFE), (1..., 0): .utf16LittleEndian
        case (0xFE, 0xFF), (0, 1...): .utf16BigEndian
        default: nil
        }
    }
}

/// Converts text to UTF-8, in pieces that may end anywhere. A byte order mark becomes that of UTF-8.
struct TextDecoder {
    private let encoding: TextEncoding
    /// The start of a character that the last piece has cut.
    private var rest: [UInt8] = []

    /// The characters of the bytes 0x80 to 0x9F. All others are those of Unicode.
    private static let windowsCharacters = Array("€\u{81}‚ƒ„…†‡ˆ‰Š‹Œ\u{8D}Ž\u{8F}\u{90}‘’“”•–—˜™š›œ\u{9D}žŸ".utf16)

    init(_ encoding: TextEncoding) { self.encoding = encoding }

    mutating func decode(_ bytes: [UInt8]) -> [UInt8] {
        let units: [UInt16]
        switch encoding {
        case .utf8: return bytes
        case .windows1252:
            units = bytes.map { (0x80...0x9F).contains($0) ? Self.windowsCharacters[Int($0) - 0x80] : UInt16($0) }
        case .utf16LittleEndian, .utf16BigEndian: units = takeWholeCharacters(from: rest + bytes)
        }
        return Array(String(decoding: units, as: UTF16.self).utf8)
    }

    private mutating func takeWholeCharacters(from bytes: [UInt8]) -> [UInt16] {
        var units = (0..<bytes.count / 2).map { index in
            let unit = UInt16(bytes[2 * index]) | UInt16(bytes[2 * index + 1]) << 8
            return encoding == .utf16LittleEndian ? unit : unit.byteSwapped
        }
        if units.last.map(UTF16.isLeadSurrogate) == true { units.removeLast() }
        rest = Array(bytes[(2 * units.count)...])
        return units
    }
}

/// Reads a whole file that is not UTF-16, to tell UTF-8 from Windows-1252, and both from what would be misread.
struct EncodingSurvey {
    private var line = 1
    private var previous: UInt8 = 0
    /// The number of bytes that the current UTF-8 sequence still needs.
    private var missingBytes = 0
    private var validSequences = 0
    private var invalidSequences = 0
    private var firstInvalidLine: Int?
    /// Bytes outside ASCII, and those of them that follow another.
    private var highBytes = 0
    private var adjacentHighBytes = 0
    private var hasForeignLetter = false
    private var followsOddCapital = false

    /// Windows-1252 seldom looks like UTF-8 by chance. A file with more than one such place in this many has both.
    private static let invalidPerValidSequence = 10
    /// Fewer bytes outside ASCII say nothing about the script.
    private static let minHighBytesOfScript = 8

    mutating func consume(_ bytes: [UInt8]) {
        for byte in bytes {
            if followsOddCapital, Self.isSmallLetter(byte) { hasForeignLetter = true }
            followsOddCapital = false
            if byte >= 0x80 { countHigh(byte) }
            if byte >= 0x80 || missingBytes > 0 { checkUTF8(byte) }
            if byte == 10 { line += 1 }
            previous = byte
        }
    }

    private static func isSmallLetter(_ byte: UInt8) -> Bool { (UInt8(ascii: "a")...UInt8(ascii: "z")).contains(byte) }

    private mutating func countHigh(_ byte: UInt8) {
        highBytes += 1
        if previous >= 0x80 { adjacentHighBytes += 1 }
        switch byte {
        // Windows-1252 lacks these.
        case 0x81, 0x8D, 0x8F, 0x90, 0x9D: hasForeignLetter = true
        // Mac Roman's ä, é and ü would be the capitals Š, Ž and Ÿ within a word.
        case 0x8A, 0x8E, 0x9F:
            if Self.isSmallLetter(previous) { hasForeignLetter = true }
            followsOddCapital = Self.isSmallLetter(previous | 0x20)
        default: break
        }
    }

    private mutating func checkUTF8(_ byte: UInt8) {
        if missingBytes > 0, (0x80...0xBF).contains(byte) {
            missingBytes -= 1
            if missingBytes == 0 { validSequences += 1 }
            return
        }
        if missingBytes > 0 { countInvalid() }
        switch byte {
        case ..<0x80: break
        case 0xC2...0xDF: missingBytes = 1
        case 0xE0...0xEF: missingBytes = 2
        case 0xF0...0xF4: missingBytes = 3
        default: countInvalid()
        }
    }

    private mutating func countInvalid() {
        missingBytes = 0
        invalidSequences += 1
        firstInvalidLine = firstInvalidLine ?? line
    }

    mutating func finish() throws(TableError) -> TextEncoding {
        if missingBytes > 0 { countInvalid() }
        guard let firstInvalidLine else { return .utf8 }
        let advice = "save it as CSV in UTF-8"
        // In Western languages, letters outside ASCII mostly stand alone.
        let isOtherScript = highBytes >= Self.minHighBytesOfScript && 2 * adjacentHighBytes > highBytes
        if validSequences * Self.invalidPerValidSequence > invalidSequences {
            throw TableError(
                "invalid_encoding", "line \(firstInvalidLine) is not UTF-8, but other parts of the file are: \(advice)")
        }
        if isOtherScript || hasForeignLetter {
            throw TableError(
                "invalid_encoding",
                "the file is not in UTF-8, UTF-16 or Windows-1252 (see line \(firstInvalidLine)): \(advice)")
        }
        return .windows1252
    }
}
