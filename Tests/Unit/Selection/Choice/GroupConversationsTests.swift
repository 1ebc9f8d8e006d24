import Testing

@testable import Selection

@Suite struct GroupConversationsTests {
    @Test func theTableRemembersTheLastMember() {
        let table = GroupConversations(buckets: 4)
        let key: UInt64 = 0x1234_5678_9abc_def0
        #expect(table.member(of: key) == 0 && table.member(of: 0) == 0)
        table.served(key, by: 77)
        #expect(table.member(of: key) == 77)
        table.served(key, by: 78)
        #expect(table.member(of: key) == 78)
    }

    @Test func aFullBucketForgetsTheConversationThatHasRestedLongest() {
        let table = GroupConversations(buckets: 1)
        let keys = (1...GroupConversations.bucketSize + 1).map { UInt64($0) << 32 }
        for key in keys.dropLast() + [keys[0]] + keys.suffix(1) { table.served(key, by: 7) }
        #expect(keys.filter { table.member(of: $0) != 7 } == [keys[1]])
    }
}
