import ServerProfiles
import Testing

@testable import Backends
@testable import BackendsSettings

@Suite struct ServerListsTests {
    private static let url = "http://127.0.0.1:11434/v1"
    private let lists = ServerLists(directory: "/nonexistent")
    private let limit = ServerLists.emptyListNanoseconds

    /// Returns the models that count after this poll.
    private func poll(_ names: [String]?, at now: UInt64) -> [String]? {
        lists.onPoll(of: Self.url, listed: names?.map { ListedModel(id: $0) }, now: now)
        return lists.current[Self.url]?.map(\.id)
    }

    @Test func anEmptyListCountsWhenItHasLasted() {
        #expect(poll(["a"], at: 0) == ["a"])
        #expect(poll([], at: 1) == ["a"])
        #expect(poll([], at: limit) == ["a"])
        #expect(poll([], at: limit + 1) == [])
    }

    @Test func aServerThatWasAwayGetsTheWholeTimeAgain() {
        #expect(poll(["a"], at: 0) == ["a"])
        #expect(poll([], at: 1) == ["a"])
        #expect(poll(nil, at: 2 * limit) == ["a"])
        #expect(poll([], at: 3 * limit) == ["a"])
    }

    @Test func anotherOrderIsNoChange() {
        #expect(poll(["a", "b"], at: 0) == ["a", "b"])
        #expect(lists.takeChange())
        #expect(poll(["b", "a"], at: 1) == ["a", "b"])
        #expect(!lists.takeChange())
    }
}
