import Testing

@testable import ClientCommands

/// Cells are untrusted: the names of users and models come from other sites.
@Test(arguments: [
    ("plain", "plain"), ("a,b", "\"a,b\""), ("say \"a\"", "\"say \"\"a\"\"\""), ("=1+1", "'=1+1"), ("\t=1", "' =1"),
    ("a\u{1B}[2J\u{9B}2J\r\nb", "a [2J 2J  b"), ("a;=1;b; \"@c", "\"a;'=1;b; \"\"'@c\""),
])
func cellsEscapeFormulasAndControlCharacters(_ value: String, _ cell: String) {
    #expect(CSV([value]).text == cell + "\r\n")
}
