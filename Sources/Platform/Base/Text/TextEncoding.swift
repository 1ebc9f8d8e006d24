import Glibc

/// A character encoding that the C library's `iconv` reads.
public struct TextEncoding: Equatable, Sendable {
    public let name: String

    public static let utf8 = TextEncoding(name: "UTF-8")
    public static let utf16LittleEndian = TextEncoding(name: "UTF-16LE")
    public static let utf16BigEndian = TextEncoding(name: "UTF-16BE")

    /// The encodings in which spreadsheets and shells save text. Help texts and questions offer these.
    public static let common = [
        "UTF-8", "UTF-16LE", "UTF-16BE", "Windows-1252", "Windows-1250", "ISO-8859-2", "Windows-1254", "Windows-1257",
        "Windows-1251", "Windows-1253", "Windows-1255", "Windows-1256", "MacRoman", "GBK", "Big5", "Shift_JIS", "EUC-KR",
    ].map(TextEncoding.init(name:))

    /// The byte order mark in UTF-8.
    public static let utf8Mark: [UInt8] = [0xEF, 0xBB, 0xBF]

    /// UTF-32LE comes before UTF-16LE, whose mark is the start of its own.
    static let marks: [(bytes: [UInt8], encoding: TextEncoding)] = [
        (utf8Mark, .utf8),
        ([0xFF, 0xFE, 0, 0], TextEncoding(name: "UTF-32LE")), ([0, 0, 0xFE, 0xFF], TextEncoding(name: "UTF-32BE")),
        ([0xFF, 0xFE], .utf16LittleEndian), ([0xFE, 0xFF], .utf16BigEndian),
    ]

    /// Like browsers, we take Shift_JIS and EUC-KR for the supersets that Windows writes. The strict Shift_JIS has ¥ for `\`.
    private static let iconvNames = ["MacRoman": "MACINTOSH", "Shift_JIS": "CP932", "EUC-KR": "CP949"]
    private static let maxNameBytes = 40

    var iconvName: String { Self.iconvNames[name] ?? name }
}

extension TextEncoding {
    /// Returns nil unless this system has the encoding. Letter case does not matter. May load a converter from disk.
    public init?(named name: String) {
        // To `iconv`, `//IGNORE` means to drop text, and a name without letters or digits means the locale's encoding.
        let isWordPart = { (character: Character) in character.isASCII && (character.isLetter || character.isNumber) }
        let isPlain = name.contains(where: isWordPart) && name.allSatisfy { isWordPart($0) || "-_.:".contains($0) }
        guard isPlain, name.utf8.count <= Self.maxNameBytes else { return nil }
        self = Self.common.first { $0.name.lowercased() == name.lowercased() } ?? TextEncoding(name: name)
        guard Converter(from: self) != nil else { return nil }
    }
}

/// The UTF-8 of as many bytes as make whole, valid characters.
struct Conversion {
    var text: [UInt8] = []
    var usedBytes = 0
    /// False if the other bytes may be the start of a character that the next piece completes.
    var isRestInvalid = false
}

/// Owns a descriptor of `iconv` that converts to UTF-8.
final class Converter {
    /// More than any one character becomes, so that each call makes progress.
    private static let bufferBytes = 64 << 10

    private let descriptor: iconv_t

    init?(from encoding: TextEncoding) {
        guard let opened = iconv_open("UTF-8", encoding.iconvName), Int(bitPattern: opened) != -1 else { return nil }
        descriptor = opened
    }

    deinit { iconv_close(descriptor) }

    func convert(_ bytes: [UInt8], isLast: Bool) -> Conversion {
        var conversion = Conversion()
        var unusedBytes = bytes.count
        bytes.withUnsafeBytes { buffer in
            // The pointer lives as long as this closure, and `iconv` does not write through it.
            var input = UnsafeMutablePointer(mutating: buffer.baseAddress?.assumingMemoryBound(to: CChar.self))
            var status = E2BIG
            while unusedBytes > 0, status == E2BIG { status = append(&input, &unusedBytes, to: &conversion.text) }
            conversion.isRestInvalid = status == EILSEQ
        }
        conversion.usedBytes = bytes.count - unusedBytes
        // Some converters hold a letter back, because an accent may follow it.
        if isLast { _ = append(nil, nil, to: &conversion.text) }
        return conversion
    }

    /// Calls `iconv` once. Returns its error number, or 0.
    private func append(
        _ input: UnsafeMutablePointer<UnsafeMutablePointer<CChar>?>?, _ inputBytes: UnsafeMutablePointer<Int>?,
        to text: inout [UInt8]
    ) -> Int32 {
        withUnsafeTemporaryAllocation(of: CChar.self, capacity: Self.bufferBytes) { buffer in
            var output = buffer.baseAddress
            var freeBytes = buffer.count
            let status = iconv(descriptor, input, inputBytes, &output, &freeBytes) == -1 ? errno : 0
            text += UnsafeRawBufferPointer(start: buffer.baseAddress, count: buffer.count - freeBytes)
            return status
        }
    }
}
