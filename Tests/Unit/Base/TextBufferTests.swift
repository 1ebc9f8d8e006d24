import Foundation
import Testing

@testable import Base

struct TextBufferTests {
    @Test(arguments: [0, 1, -1, 42, 1_234_567_890, Int.max, Int.min]) func numbersAreAsSwiftWritesThem(number: Int) {
        var buffer = TextBuffer()
        buffer.append(number)
        #expect(buffer.text == "\(number)")
        var short = ShortText()
        short.append(number)
        #expect("\(short)" == "\(number)")
    }

    @Test(arguments: [
        "", "plain", "a \"quote\" and \\ a backslash", "lines\r\nand\ttabs", "\u{0}\u{1}\u{1f}\u{7f}", "naïve 名前 👩‍🔬",
        "\u{8}\u{c}",
    ]) func jsonStringsAreReadBackAsTheyWere(text: String) throws {
        var buffer = TextBuffer()
        buffer.append(json: text)
        #expect(try JSONDecoder().decode(String.self, from: Data(buffer.bytes)) == text)
    }

    /// DEL and the C1 controls could control a terminal (ECMA-48 §5.3).
    @Test func controlCharactersAreEscaped() {
        var buffer = TextBuffer()
        buffer.append(json: "a\u{7f}b\u{80}c\u{9b}31m\u{9f}\u{a0}é")
        #expect(buffer.text == "\"a\\u007fb\\u0080c\\u009b31m\\u009f\u{a0}é\"")
    }

    @Test func aShortTextIsCutOffAtItsLimit() {
        var short = ShortText()
        for _ in 0..<50 { short.append("12345" as String) }
        #expect("\(short)" == String(repeating: "12345", count: 32))
    }
}
