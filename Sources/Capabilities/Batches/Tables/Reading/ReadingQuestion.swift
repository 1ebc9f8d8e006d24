import Base

/// A guess that the file does not settle. The page and a terminal ask the user.
struct ReadingQuestion: Equatable {
    struct Choice: Equatable {
        let value: String
        let text: String
    }

    /// The member of `table` that answers it.
    let field: String
    let text: String
    /// The first is the guess.
    let choices: [Choice]
    /// Whether the guess is probably wrong, so that no batch is made without an answer.
    var isRequired = false

    var refusal: TableError {
        let option = String(field.map { $0 == "_" ? "-" : $0 })
        let list = choices.map { "\($0.value) (\($0.text))" }.joined(separator: "; ")
        return TableError("ambiguous_layout", "\(text) Answer with --\(option), or `\(field)` in a request: \(list)")
    }
}

extension ReadingQuestion {
    /// Shows the line in doubt in each common encoding that can read it. Nil if none can. May load converters from disk.
    ///
    /// - Parameter name: given if the table has several files.
    init?(encodingAfter error: TextError, ofFile name: String?) {
        guard !error.hasMark else { return nil }
        let line = error.undecodedLine
        // Almost any bytes are valid UTF-16, but a table in it has zero bytes, as part of its separators.
        let isUTF16 = { (encoding: TextEncoding) in [.utf16LittleEndian, .utf16BigEndian].contains(encoding) }
        let candidates = TextEncoding.common.filter { $0 != error.encoding && isUTF16($0) == line.contains(0) }
        let choices = candidates.compactMap { encoding -> Choice? in
            // A long line may be cut within a character.
            let decoder = TextDecoder(encoding)
            guard let start = try? decoder.decode(line, isLast: false) else { return nil }
            let text = start + ((try? decoder.decode([], isLast: true)) ?? [])
            return Choice(value: encoding.name, text: String(decoding: text, as: UTF8.self).excerpt)
        }
        guard !choices.isEmpty else { return nil }
        self.init(
            field: "encoding",
            text: "In \(name?.excerpt ?? "this file"), \(error.problem). Choose the encoding in which that line is right, "
                + "or save the file as \"CSV UTF-8\".",
            choices: choices, isRequired: true)
    }
}

/// Text of a file that is neither asked nor part of the result.
struct OmittedText: Equatable {
    private static let maxExamples = 10

    private var examples: [String] = []
    private var count = 0

    /// - Parameter place: such as `row 3`.
    mutating func add(_ text: String, at place: String) {
        count += 1
        if count <= Self.maxExamples { examples.append("Left out, \(place): \(text.excerpt)") }
    }

    var notes: [String] { examples + (count > examples.count ? ["Left out: \(count - examples.count) more."] : []) }
}

extension String {
    private static let maxExcerptScalars = 80

    /// The beginning on one line, for a message.
    var excerpt: String {
        let start = Substring(self[...].unicodeScalars.prefix(Self.maxExcerptScalars))
        let ending = start.utf8.count < utf8.count ? "…" : ""
        return start.split(whereSeparator: \.isWhitespace).joined(separator: " ") + ending
    }
}

extension UInt8 {
    var isSmallLetter: Bool { self >= UInt8(ascii: "a") && self <= UInt8(ascii: "z") }
    var isCapital: Bool { self >= UInt8(ascii: "A") && self <= UInt8(ascii: "Z") }
    var isLetter: Bool { isSmallLetter || isCapital }
    var isDecimalDigit: Bool { self >= UInt8(ascii: "0") && self <= UInt8(ascii: "9") }
    var isLineEnd: Bool { self == 10 || self == 13 }
}
