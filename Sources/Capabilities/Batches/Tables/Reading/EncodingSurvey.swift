/// Reads a whole file that is not UTF-16, to tell UTF-8 from Windows-1252, and both from what would be misread.
struct EncodingSurvey {
    private var line = 1
    private var previous: UInt8 = 0
    private var beforePrevious: UInt8 = 0
    /// The number of bytes that the current UTF-8 sequence still needs.
    private var missingBytes = 0
    private var validSequences = 0
    private var invalidSequences = 0
    private var firstInvalidLine: Int?
    private var lastInvalidLine = 0
    /// The valid sequences before the current line, and those in lines that have no invalid one.
    private var validBeforeLine = 0
    private var validInCleanLines = 0
    /// Bytes outside ASCII, and those of them that follow another.
    private var highBytes = 0
    private var adjacentHighBytes = 0
    private var hasForeignLetter = false
    private var followsOddCapital = false
    /// The places where Windows-1252 gives what Western languages do not write.
    private var oddSpellings = 0
    /// For each byte outside ASCII, the first word that has it.
    private var words = [[UInt8]?](repeating: nil, count: 0x80)

    /// Windows-1252 seldom looks like UTF-8 by chance. A file with more than one such place in this many has both.
    private static let invalidPerValidSequence = 10
    /// Fewer bytes outside ASCII say nothing about the script.
    private static let minHighBytesOfScript = 8
    /// A Western text may have an odd spelling among this many bytes outside ASCII.
    private static let highBytesPerOddSpelling = 25
    private static let maxHalfWordBytes = 10
    private static let eastAsianNote = "Chinese, Japanese and Korean are read only in UTF-8 or UTF-16."

    mutating func consume(_ bytes: [UInt8]) {
        for (index, byte) in bytes.enumerated() {
            if byte >= 0x80, words[Int(byte) - 0x80] == nil { words[Int(byte) - 0x80] = Self.word(at: index, in: bytes) }
            if previous >= 0x80, validSequences <= invalidSequences, isOddSpelling(before: byte) { oddSpellings += 1 }
            if followsOddCapital, byte.isSmallLetter { hasForeignLetter = true }
            followsOddCapital = false
            if byte >= 0x80 { countHigh(byte) }
            if byte >= 0x80 || missingBytes > 0 { checkUTF8(byte) }
            if byte == 10 { endLine() }
            beforePrevious = previous
            previous = byte
        }
    }

    private mutating func endLine() {
        if lastInvalidLine < line { validInCleanLines += validSequences - validBeforeLine }
        validBeforeLine = validSequences
        line += 1
    }

    private static func word(at index: Int, in bytes: [UInt8]) -> [UInt8] {
        func isWordPart(_ byte: UInt8) -> Bool { byte.isLetter || byte >= 0x80 }
        let before = bytes[..<index].reversed().prefix(maxHalfWordBytes).prefix(while: isWordPart).count
        let after = bytes[index...].prefix(maxHalfWordBytes).prefix(while: isWordPart).count
        return Array(bytes[(index - before)..<(index + after)])
    }

    /// Whether the last byte is likelier a Central European letter than what Windows-1252 makes of it.
    private func isOddSpelling(before next: UInt8) -> Bool {
        let isBeforeLetter = next.isSmallLetter || next >= 0xE0
        let followsLetter = beforePrevious.isLetter || beforePrevious >= 0xC0 || "±³¹".utf16.contains(UInt16(beforePrevious))
        let isWithinWord = isBeforeLetter && followsLetter
        return switch Unicode.Scalar(previous) {
        // These have exceptions for `m³h`, `mean±sd`, `nºde` and `œuvre`.
        case "³": isBeforeLetter && beforePrevious != UInt8(ascii: "m")
        case "±": isWithinWord && next != UInt8(ascii: "s")
        case "º": isWithinWord && beforePrevious | 0x20 != UInt8(ascii: "n")
        case "\u{9C}": next == 0xE6 || "cmw".utf8.contains(next)
        case "¹", "¿", "¶", "¼", "¾", "ì": isWithinWord
        case "£", "¯": next >= 0xE0 || "aou".utf8.contains(next)
        case "ø": next == 0xED || next == 0xE1
        case "è": "aiou".utf8.contains(next) && !has(anyOf: "àòç")
        case "æ": !isBeforeLetter && beforePrevious == UInt8(ascii: "i")
        default: false
        }
    }

    private func has(anyOf letters: String) -> Bool {
        letters.unicodeScalars.contains { words[Int($0.value) - 0x80] != nil }
    }

    /// Whether the letters of Windows-1252 occur together as those of Turkish, Hungarian or Romanian do.
    private var hasForeignAlphabet: Bool {
        let mayBeIcelandic = has(anyOf: "áéíóúæ")
        let isTurkish = has(anyOf: "ýÝ") && has(anyOf: "ðþ") || has(anyOf: "ýðþ") && has(anyOf: "çü")
        let isRomanian = has(anyOf: "ã") && has(anyOf: "þ")
        let isHungarian = has(anyOf: "õ") && has(anyOf: "öû") && has(anyOf: "áé") && !has(anyOf: "ãäçñè")
        return (isTurkish || isRomanian) && !mayBeIcelandic || isHungarian
    }

    private mutating func countHigh(_ byte: UInt8) {
        highBytes += 1
        if previous >= 0x80 { adjacentHighBytes += 1 }
        switch byte {
        // Windows-1252 lacks these.
        case 0x81, 0x8D, 0x8F, 0x90, 0x9D: hasForeignLetter = true
        // Mac Roman's ä, é and ü would be the capitals Š, Ž and Ÿ within a word.
        case 0x8A, 0x8E, 0x9F:
            if previous.isSmallLetter { hasForeignLetter = true }
            followsOddCapital = previous.isLetter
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
        lastInvalidLine = line
    }

    /// In Western languages, letters outside ASCII mostly stand alone.
    private var isOtherScript: Bool { highBytes >= Self.minHighBytesOfScript && 2 * adjacentHighBytes > highBytes }

    /// East Asian encodings often look like UTF-8 by chance, but seldom for a whole line.
    private var hasPartsInUTF8: Bool {
        let mayBeChance = isOtherScript && invalidSequences >= validSequences
        return 2 * validInCleanLines > validSequences && !mayBeChance
    }

    /// - Parameters:
    ///   - mustBeUTF8: whether the user has said so.
    ///   - fallback: what the user has named for a file that is not UTF-8.
    mutating func finish(mustBeUTF8: Bool = false, otherwise fallback: TextEncoding? = nil) throws(TableError)
        -> TextEncoding
    {
        if missingBytes > 0 { countInvalid() }
        endLine()
        guard let firstInvalidLine else { return .utf8 }
        if let fallback { return fallback }
        if validSequences * Self.invalidPerValidSequence > invalidSequences {
            let rest =
                hasPartsInUTF8
                ? ", but other parts of the file are: save it as CSV in UTF-8, or name its encoding"
                : ": save the file as CSV in UTF-8. \(Self.eastAsianNote)"
            throw TableError("invalid_encoding", "line \(firstInvalidLine) is not UTF-8\(rest)")
        }
        if mustBeUTF8 {
            throw TableError("invalid_encoding", "line \(firstInvalidLine) is not UTF-8: choose another encoding")
        }
        return .windows1252
    }

    /// Nil if the file is UTF-8, or reads the same in the common encodings of Latin letters.
    var question: ReadingQuestion? {
        guard let firstInvalidLine else { return nil }
        func text(_ bytes: [UInt8], in encoding: TextEncoding) -> String {
            var decoder = TextDecoder(encoding)
            return String(decoding: decoder.decode(bytes), as: UTF8.self)
        }
        let isOddlySpelt = oddSpellings * Self.highBytesPerOddSpelling > highBytes
        let isForeign = isOtherScript || isOddlySpelt || hasForeignLetter || hasForeignAlphabet
        var seen: Set<[UInt8]> = []
        let all = words.compactMap(\.self).filter { seen.insert($0).inserted }
        let latin: [TextEncoding] = [.windows1252, .windows1250, .windows1254]
        let unclear = all.filter { word in Set(latin.map { text(word, in: $0) }).count > 1 }
        guard isForeign || !unclear.isEmpty else { return nil }
        var readings: Set<String> = []
        let encodings = (isForeign ? TextEncoding.allCases : latin + [.latin2, .windows1257]).filter {
            $0.highCharacters != nil && readings.insert(text(Array(all.joined()), in: $0)).inserted
        }
        // The example has as many words as it takes to tell all choices apart.
        func readingCount(_ bytes: [UInt8]) -> Int { Set(encodings.map { text(bytes, in: $0) }).count }
        var example = (unclear + all).first ?? []
        for word in unclear + all where readingCount(example + word) > readingCount(example) { example += [32] + word }
        return ReadingQuestion(
            field: "encoding",
            text: "The file is not in UTF-8 (see line \(firstInvalidLine)). In which encoding are its words right? "
                + "If in none, save it as CSV in UTF-8." + (isOtherScript ? " \(Self.eastAsianNote)" : ""),
            choices: encodings.map { .init(value: $0.rawValue, text: text(example, in: $0)) }, isRequired: isForeign)
    }
}
