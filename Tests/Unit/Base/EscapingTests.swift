import Base
import Testing

@Suite struct EscapingTests {
    @Test(arguments: [("aZ0-._~", "aZ0-._~"), ("a b/%20", "a%20b%2F%2520"), ("\né", "%0A%C3%A9")])
    func percent(text: String, encoded: String) { #expect(percentEncoded(text) == encoded) }

    @Test(arguments: [
        ("/a-b_c.d", "/a-b_c.d"), ("a b", "'a b'"), ("$HOME", "'$HOME'"), ("o'x", #"'o'\''x'"#),
        ("o'\u{301}x", "'o'\\''\u{301}x'"),
    ])
    func shell(text: String, word: String) { #expect(shellWord(text) == word) }

    @Test(arguments: [("abcd", "abcd"), ("abcde", "abcd..."), ("\u{1B}é", "???")])
    func printableText(text: String, expected: String) { #expect(printable(text.utf8, limit: 4) == expected) }
}
