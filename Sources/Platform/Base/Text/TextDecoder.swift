import Glibc

/// Turns the bytes of a user's file into text. It never guesses, and never replaces or drops a character.
///
/// A file is in the encoding that its byte order mark says, or else in the one that the user has named, or else in UTF-8.
public final class TextDecoder {
    /// The most bytes that a character has in UTF-8, and that a byte order mark has.
    public static let maxCharacterBytes = 4

    /// Final once the file's first bytes are decoded.
    public private(set) var encoding: TextEncoding
    private var hasMark = false
    private var hasStarted = false
    /// Nil for UTF-8, which only needs to be checked.
    private var converter: Converter?
    /// The start of a character that the last piece has cut.
    private var pending: [UInt8] = []
    private var line = 1
    private var lastByte: UInt8 = 0

    public init(_ encoding: TextEncoding = .utf8) { self.encoding = encoding }

    /// The text of a whole file, without its byte order mark.
    public static func text(of bytes: [UInt8]) throws(TextError) -> String {
        String(decoding: try TextDecoder().decode(bytes, isLast: true), as: UTF8.self)
    }

    /// Converts the next piece of a file, which may end anywhere, to UTF-8 without the byte order mark.
    ///
    /// At the file's start, it may load a converter from disk.
    public func decode(_ piece: [UInt8], isLast: Bool) throws(TextError) -> [UInt8] {
        var bytes = pending.isEmpty ? piece : pending + piece
        if !hasStarted {
            guard bytes.count >= Self.maxCharacterBytes || isLast else {
                pending = bytes
                return []
            }
            try start(with: &bytes)
        }
        let conversion = converter?.convert(bytes, isLast: isLast) ?? Self.checkUTF8(bytes)
        pending = Array(bytes[conversion.usedBytes...])

        if let zero = countLines(untilZeroIn: conversion.text) {
            let problem = "line \(line) has a zero byte, so it is not text in \(encoding.name)"
            throw failure(problem, after: conversion.text[..<zero], at: bytes.firstIndex(of: 0) ?? 0, in: bytes)
        }
        if conversion.isRestInvalid || (isLast && !pending.isEmpty) {
            let problem = "line \(line) is not \(encoding.name)"
            throw failure(problem, after: conversion.text[...], at: conversion.usedBytes, in: bytes)
        }
        return conversion.text
    }

    /// Takes the byte order mark from the file's first bytes, and opens the converter.
    private func start(with bytes: inout [UInt8]) throws(TextError) {
        hasStarted = true
        if let mark = TextEncoding.marks.first(where: { bytes.starts(with: $0.bytes) }) {
            encoding = mark.encoding
            hasMark = true
            bytes.removeFirst(mark.bytes.count)
        }
        guard encoding != .utf8 else { return }
        converter = Converter(from: encoding)
        if converter == nil {
            throw failure("this system's iconv cannot read \(encoding.name)", after: [], at: 0, in: bytes)
        }
    }

    private static func checkUTF8(_ bytes: [UInt8]) -> Conversion {
        do {
            _ = try UTF8Span(validating: bytes.span)
            return Conversion(text: bytes, usedBytes: bytes.count)
        } catch {
            let end = error.byteOffsets.lowerBound
            return Conversion(
                text: Array(bytes[..<end]), usedBytes: end, isRestInvalid: bytes.count - end >= maxCharacterBytes)
        }
    }

    /// Counts lines as editors do: they end at LF, CR LF or CR. Stops at a zero byte, and returns its index.
    private func countLines(untilZeroIn text: [UInt8]) -> Int? {
        let carriageReturn = UInt8(ascii: "\r")
        // `strcspn` finds the next line end or zero byte much sooner than a loop does. The added zero ends its search.
        let zero = (text + [0]).withUnsafeBufferPointer { bytes in
            guard let start = bytes.baseAddress else { return 0 }
            var index = 0
            while true {
                index += Int(strcspn(start + index, "\r\n"))
                if bytes[index] == 0 { return index }
                let previous = index > 0 ? bytes[index - 1] : lastByte
                if bytes[index] == carriageReturn || previous != carriageReturn { line += 1 }
                index += 1
            }
        }
        lastByte = text.last ?? lastByte
        return zero < text.count ? zero : nil
    }

    private func failure(_ problem: String, after text: ArraySlice<UInt8>, at offset: Int, in bytes: [UInt8]) -> TextError {
        let isInLine = { (byte: UInt8) in byte != UInt8(ascii: "\n") && byte != UInt8(ascii: "\r") }
        let before = bytes[..<offset].reversed().prefix(TextError.bytesBeforeFault).prefix(while: isInLine)
        let after = bytes[offset...].prefix(TextError.bytesAfterFault).prefix(while: isInLine)
        return TextError(
            problem: problem, encoding: encoding, hasMark: hasMark, validText: String(decoding: text, as: UTF8.self),
            undecodedLine: before.reversed() + after)
    }
}

/// Why a file is not text. Its description quotes nothing of the file, which may hold a secret.
public struct TextError: Error, CustomStringConvertible {
    fileprivate static let bytesBeforeFault = 40
    fileprivate static let bytesAfterFault = 160

    /// Such as `line 3 is not UTF-8`.
    public let problem: String
    /// The one in which the file could not be read.
    public let encoding: TextEncoding
    /// Whether the file has a byte order mark, so that naming another encoding would not help.
    public let hasMark: Bool
    /// The text of the piece before the fault.
    public let validText: String
    /// The line's bytes around the fault, to show how other encodings would read them.
    public let undecodedLine: [UInt8]

    /// The problem, and the remedy for a file whose encoding cannot be named.
    public var description: String { "\(problem): save the file as UTF-8" }
}
