import Base
import Testing
import Transport

@testable import API

@Suite struct NearestTests {
    @Test(arguments: [
        ("chat-smal", "chat-small"), ("CHAT-SMALL", "chat-small"), ("chatsmall", "chat-small"), ("zzzzzzzz", nil), ("", nil),
    ])
    func near(_ name: String, _ expected: String?) {
        #expect(nearest(name, among: ["chat-large-model", "chat-small"]) == expected)
    }
}

@Suite struct RoleTests {
    @Test func eachMayDoWhatThoseBeforeItMay() {
        #expect(Role.user < .viewer && Role.viewer < .operate)
        #expect(Role(name: "operator") == .operate)
        #expect(Role(name: "admin") == nil)
    }
}
