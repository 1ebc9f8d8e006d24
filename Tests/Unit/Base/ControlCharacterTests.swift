import Testing

@testable import Base

@Test(arguments: [
    ("plain, with 'signs' {}", "plain, with 'signs' {}"), ("Zürich 東京 e\u{301} 🙂", "Zürich 東京 e\u{301} 🙂"),
    ("a\nb\r\u{1B}[31m\u{7F}", "a b  [31m "),
    // CSI, NEL and OSC as single characters of C1.
    ("\u{9B}31m \u{85}x\u{9D}0;title", " 31m  x 0;title"),
    ("a\u{2028}b\u{2029}c\u{202E}d\u{200B}e", "a b c d e"), ("", ""),
])
func controlCharactersBecomeSpaces(_ text: String, _ clean: String) {
    #expect(text.withoutControlCharacters == clean)
}
