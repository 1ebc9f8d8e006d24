import Testing

@testable import Base

@Suite struct JSONWriterTests {
    @Test func nestsAndEscapes() {
        let text = JSONWriter.object {
            $0.field("a\"", "x\\\n\u{1}")
            $0.field("none", nil as Int?)
            $0.key("list")
            $0.array { list in
                list.value(1)
                list.object { $0.field("b", true) }
                list.value(2.5)
            }
            $0.field("many", ["x", "y"])
        }
        #expect(text == #"{"a\"":"x\\\n\u0001","none":null,"list":[1,{"b":true},2.5],"many":["x","y"]}"#)
    }

    /// Responses are shown in terminals, some of which treat U+009B like ESC [.
    @Test func controlCharactersAreEscaped() {
        #expect(JSONWriter.object { $0.field("user", "\u{9B}2J\u{7F}é") } == #"{"user":"\u009b2J\u007fé"}"#)
    }

    @Test(arguments: [
        (0.0, "0"), (1e-9, "0"), (3, "3"), (-2.25, "-2.25"), (.infinity, "null"), (.nan, "null"), (1e300, "null"),
    ])
    func numbers(_ value: Double, _ expected: String) {
        var writer = JSONWriter()
        writer.value(value)
        #expect(writer.text == expected)
    }
}
