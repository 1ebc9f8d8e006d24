import Testing

@testable import API

@Suite struct NearestTests {
    @Test(arguments: [
        ("chat-smal", "chat-small"), ("CHAT-SMALL", "chat-small"), ("chatsmall", "chat-small"), ("zzzzzzzz", nil), ("", nil),
    ])
    func suggestsTheClosestName(_ name: String, _ expected: String?) {
        #expect(nearest(name, among: ["chat-large-model", "chat-small"]) == expected)
    }
}
