import Base
import Testing

@Suite struct TextDecoderTests {
    /// The text or the problem, which must be the same for pieces of every size.
    private func read(_ bytes: [UInt8], as name: String) throws -> String {
        let encoding = try #require(TextEncoding(named: name))
        let outcomes = (1...max(bytes.count, 1)).map { size in
            let decoder = TextDecoder(encoding)
            var text: [UInt8] = []
            do throws(TextError) {
                for start in stride(from: 0, to: bytes.count, by: size) {
                    text += try decoder.decode(Array(bytes[start...].prefix(size)), isLast: false)
                }
                text += try decoder.decode([], isLast: true)
            } catch { return error.problem }
            return String(decoding: text, as: UTF8.self)
        }
        #expect(Set(outcomes).count == 1, "\(outcomes)")
        return outcomes[0]
    }

    @Test(
        arguments: [
            ("UTF-8", [], ""), ("UTF-8", [0x61], "a"), ("UTF-8", Array("aé€😀".utf8), "aé€😀"),
            ("UTF-8", [0xEF, 0xBB, 0xBF], ""), ("Windows-1252", [0xEF, 0xBB, 0xBF, 0xC3, 0xA9], "é"),
            ("UTF-8", [0xFF, 0xFE, 0xE9, 0, 0x3D, 0xD8, 0, 0xDE], "é😀"), ("UTF-8", [0xFE, 0xFF, 0, 0xE9], "é"),
            ("UTF-8", [0xFF, 0xFE, 0, 0, 0xE9, 0, 0, 0], "é"), ("UTF-8", [0, 0, 0xFE, 0xFF, 0, 0, 0, 0xE9], "é"),
            ("utf-16be", [0, 0xE9], "é"), ("windows-1250", [0xC8, 0x65], "Če"), ("macroman", [0x4D, 0x9F], "Mü"),
            ("GBK", [0x61, 0xCA, 0xB1, 0xBC, 0xE4], "a时间"), ("Shift_JIS", [0x95, 0x5C, 0x5C, 0x87, 0x40], "表\\①"),
            ("Windows-1255", [0xE0], "א"), ("KOI8-R", [0xC4, 0xC1], "да"),
        ] as [(String, [UInt8], String)])
    func decodes(name: String, bytes: [UInt8], text: String) throws {
        #expect(try read(bytes, as: name) == text)
    }

    @Test(
        arguments: [
            ("UTF-8", [0xE9, 0x61, 0x61, 0x61, 0x61], "line 1 is not UTF-8"),
            ("UTF-8", [10, 13, 10, 13, 0x61, 0xE2, 0x82], "line 4 is not UTF-8"),
            ("UTF-8", [10, 0xED, 0xA0, 0x80, 10], "line 2 is not UTF-8"),
            ("UTF-8", [0xF4, 0x90, 0x80, 0x80], "line 1 is not UTF-8"),
            ("UTF-8", [10, 0, 10, 0xFF], "line 2 has a zero byte, so it is not text in UTF-8"),
            ("UTF-8", [0xFF, 0xFE, 10, 0, 0x61], "line 2 is not UTF-16LE"),
            ("UTF-8", [0xFF, 0xFE, 0x3D, 0xD8, 0x61, 0], "line 1 is not UTF-16LE"),
            ("Windows-1252", [0x61, 0], "line 1 has a zero byte, so it is not text in Windows-1252"),
            ("Windows-1252", [10, 0x81, 10], "line 2 is not Windows-1252"), ("GBK", [0xCA], "line 1 is not GBK"),
        ] as [(String, [UInt8], String)])
    func refuses(name: String, bytes: [UInt8], problem: String) throws {
        #expect(try read(bytes, as: name) == problem)
    }

    @Test func textMayOutgrowTheConvertersBuffer() throws {
        let decoder = TextDecoder(try #require(TextEncoding(named: "Windows-1252")))
        let text = try decoder.decode([UInt8](repeating: 0x80, count: 100_000), isLast: true)
        #expect(text.elementsEqual(String(repeating: "€", count: 100_000).utf8))
    }

    @Test func anErrorHasItsLineButDoesNotQuoteIt() throws {
        let line = Array("secret ".utf8) + [0xE9, 0x21]
        let error = try #require(throws: TextError.self) {
            try TextDecoder.text(of: [0x61, 13, 10] + line + [13, 10, 0x62])
        }
        #expect(error.undecodedLine == line)
        #expect("\(error)" == "line 2 is not UTF-8: save the file as UTF-8")
    }

    @Test(arguments: TextEncoding.common)
    func theSystemHasEachCommonEncoding(_ encoding: TextEncoding) {
        #expect(TextEncoding(named: encoding.name.uppercased()) == encoding)
    }

    @Test(arguments: ["", "-", " ", "ANSI", "GBK//IGNORE", "GBK//TRANSLIT", "GBK,IGNORE", "GBK\0", "../GBK", "GBKé"])
    func refusesTheName(_ name: String) { #expect(TextEncoding(named: name) == nil) }
}
