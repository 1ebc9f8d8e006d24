import Testing

@testable import LocalModels

@Test func concurrentStartsForOtherSitesAreLimited() {
    let others = RemoteStartLimiter(limit: 2)
    #expect(["a", "b", "a", "c"].map(others.begin) == [.begun, .begun, .inProgress, .tooMany])
    others.end("a")
    #expect(["c", "a"].map(others.begin) == [.begun, .tooMany])
}
