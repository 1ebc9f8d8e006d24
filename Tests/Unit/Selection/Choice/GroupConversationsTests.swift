import Testing

@testable import Selection

@Suite struct GroupConversationsTests {
    @Test func theTableRemembersTheLastMember() {
        let table = GroupConversations(count: 4)
        let key: UInt64 = 0x1234_5678_9abc_def0
        #expect(table.member(of: key) == 0 && table.member(of: 0) == 0)
        table.served(key, by: 77)
        #expect(table.member(of: key) == 77)
        table.served(key, by: 78)
        #expect(table.member(of: key) == 78)
        // Another key in the same cell does not match, and then replaces the entry.
        let other = key ^ 1 << 60
        #expect(table.member(of: other) == 0)
        table.served(other, by: 79)
        #expect(table.member(of: other) == 79 && table.member(of: key) == 0)
    }
}
