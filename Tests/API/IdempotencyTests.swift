import Testing
import Trust

@testable import API
@testable import Transport

private let head = SharedResponse.Head(status: 200, fields: [], length: nil, isEventStream: true)
private let second: UInt64 = 1_000_000_000

private func answer() -> SharedResponse {
    SharedResponse(own: BodyBudget(bytes: 1 << 20), total: BodyBudget(bytes: 1 << 30))
}

private func offer(_ answer: SharedResponse, _ count: Int, of byte: UInt8 = 7) -> Bool {
    [UInt8](repeating: byte, count: count).withUnsafeBytes { answer.offer($0) }
}

private struct Found: Equatable {
    var bytes: [UInt8] = []
    /// How it goes on: `end`, `broken` or `wait`.
    var then = ""
}

/// All that a reader finds without waiting.
private func read(_ answer: SharedResponse, _ reader: Int) -> Found {
    var bytes: [UInt8] = []
    while true {
        switch answer.next(reader, wantsHead: false) {
        case .head: return Found(bytes: bytes, then: "head")
        case .bytes(let piece): bytes += piece
        case .end: return Found(bytes: bytes, then: "end")
        case .broken: return Found(bytes: bytes, then: "broken")
        case .wait: return Found(bytes: bytes, then: "wait")
        }
    }
}

@Test func everyReaderHasTheWholeAnswer() throws {
    let answer = answer()
    let first = try #require(answer.join())
    guard case .wait = answer.next(first, wantsHead: true) else {
        Issue.record("there is no head yet")
        return
    }
    answer.begin(head)
    guard case .head(let found) = answer.next(first, wantsHead: true) else {
        Issue.record("the head comes first")
        return
    }
    #expect(found == head)
    #expect(offer(answer, 100_000))
    #expect(read(answer, first) == Found(bytes: [UInt8](repeating: 7, count: 100_000), then: "wait"))
    let late = try #require(answer.join())
    #expect(offer(answer, 5, of: 8))
    answer.end(isWhole: true)
    #expect(read(answer, first) == Found(bytes: [8, 8, 8, 8, 8], then: "end"))
    let all = read(answer, late)
    #expect(all.bytes.count == 100_005 && all.then == "end")
    #expect(answer.settle { $0 == head && $1.count == 100_005 })
    #expect(read(answer, try #require(answer.join())).bytes == all.bytes)
}

@Test func whatNeverBeganIsBroken() throws {
    let answer = answer()
    let reader = try #require(answer.join())
    answer.end(isWhole: true)
    guard case .broken = answer.next(reader, wantsHead: true) else {
        Issue.record("an answer without a head is none")
        return
    }
    #expect(!answer.settle { _, _ in true })
}

/// One longer than its caller may have kept, and one for which all of them together leave no room.
@Test(arguments: [(1 << 20, 1 << 30), (1 << 30, 1 << 20)])
func anAnswerThatIsTooLongGoesOnInAWindow(_ ownBytes: Int, _ totalBytes: Int) throws {
    let (own, total) = (BodyBudget(bytes: ownBytes), BodyBudget(bytes: totalBytes))
    let answer = SharedResponse(own: own, total: total)
    let reader = try #require(answer.join())
    answer.begin(head)
    let most = 1 << 20 - SharedResponse.baseBytes
    #expect(offer(answer, most))
    #expect(!answer.isTooLong)
    #expect(own.inUse == 1 << 20 && total.inUse == 1 << 20)
    #expect(!offer(answer, SharedResponse.baseBytes), "whoever writes waits for its readers")
    #expect(answer.isTooLong)
    #expect(own.inUse == 0 && total.inUse == 0)
    #expect(read(answer, reader).bytes.count == 1 << 20)
    #expect(offer(answer, 10), "they have caught up")
    #expect(read(answer, reader).bytes.count == 10)
    #expect(answer.join() == nil, "its beginning is gone")
    #expect(!answer.settle { _, _ in true })
    #expect(!answer.isAbandoned(for: 10 * second, now: 100 * second))
    answer.leave(reader, now: 100 * second)
    #expect(answer.isAbandoned(for: 10 * second, now: 100 * second), "nobody could come back to it")
}

@Test func whatIsHeldIsPaidForUntilItIsGone() throws {
    let (own, total) = (BodyBudget(bytes: 1 << 20), BodyBudget(bytes: 1 << 20))
    do {
        let answer = SharedResponse(own: own, total: total)
        answer.begin(head)
        #expect(offer(answer, 10_000))
        #expect(own.inUse == 16_384)
        #expect(answer.settle { _, _ in true })
        #expect(own.inUse == 10_000 + SharedResponse.baseBytes && total.inUse == own.inUse)
    }
    #expect(own.inUse == 0 && total.inUse == 0)
}

@Test func patienceIsCountedFromTheLastReader() throws {
    let answer = answer()
    let readers = [try #require(answer.join()), try #require(answer.join())]
    answer.leave(readers[0], now: 100 * second)
    #expect(!answer.isAbandoned(for: 10 * second, now: 200 * second))
    answer.leave(readers[1], now: 200 * second)
    #expect(!answer.isAbandoned(for: 10 * second, now: 210 * second))
    #expect(answer.isAbandoned(for: 10 * second, now: 211 * second))
}

@Test(arguments: [
    (200, "data: {\"x\":1}\n\ndata: [DONE]\n\n", true), (200, "data: {\"error\":{}}\n\n", false),
    (200, ": on its way\n\nevent: error\ndata: {}\n\n", false),
    (200, "data: {\"content\":\"data: {\\\"error\\\":\"}\n\n", true),
    (400, "", false), (429, "", false), (503, "", false),
])
func errorsAreAskedForAgain(_ status: Int, _ body: String, _ isKept: Bool) {
    let head = SharedResponse.Head(status: status, fields: [], length: nil, isEventStream: true)
    #expect(IdempotentRequests.isCacheable(head, Array(body.utf8)) == isKept)
}

// MARK: Which requests are the same

private func requests(_ edit: (inout IdempotencySettings) -> Void = { _ in }) -> IdempotentRequests {
    var settings = IdempotencySettings()
    edit(&settings)
    return IdempotentRequests(settings, workers: [], bodies: BodyBudget(bytes: 0))
}

private func name(_ key: String, of caller: String = "alice", apiKey: String? = nil) -> IdempotentRequests.Name {
    IdempotentRequests.Name(caller: caller, apiKey: apiKey, path: "/v1/chat/completions", key: key)
}

/// `first`, `again`, `otherBody` or `full`.
private func claim(
    _ requests: IdempotentRequests, _ name: IdempotentRequests.Name, body: String = "{}", now: UInt64 = 0
) -> String {
    let digest = Array(body.utf8).withUnsafeBytes { Digest.sha256($0) }
    return switch requests.claim(name, username: "\(name.caller)@example.org", body: digest, now: now) {
    case .first: "first"
    case .again: "again"
    case .otherBody: "otherBody"
    case .full: "full"
    }
}

@Test func theSameCallerKeyRouteAndBodyAreTheSameRequest() {
    let requests = requests()
    #expect(claim(requests, name("a")) == "first")
    #expect(claim(requests, name("a")) == "again")
    #expect(claim(requests, name("a"), body: "{ }") == "otherBody")
    #expect(claim(requests, name("b")) == "first")
    #expect(claim(requests, name("a", of: "bob")) == "first")
    #expect(claim(requests, name("a", apiKey: "k1")) == "first", "another key may be good for less")
    var other = name("a")
    other.path = "/v1/embeddings"
    #expect(claim(requests, other) == "first")
}

/// Runs a request to the end of an answer of so many bytes, with what is around it.
private func run(
    _ requests: IdempotentRequests, _ name: IdempotentRequests.Name, bytes: Int = 0, now: UInt64 = 0
) throws {
    let digest = Array("{}".utf8).withUnsafeBytes { Digest.sha256($0) }
    guard case .first(let answer, _) = requests.claim(name, username: "", body: digest, now: now) else {
        Issue.record("\(name.key) is not the first")
        return
    }
    let run = IdempotentRequests.Run(name: name, answer: answer)
    requests.begin(head, run)
    #expect(
        [UInt8](repeating: 7, count: max(0, bytes - SharedResponse.baseBytes)).withUnsafeBytes { requests.offer($0, run) })
    #expect(answer.settle { _, _ in true })
    _ = requests.store(name, answer, now: now)
    answer.end(isWhole: true)
}

@Test func aUsersOldestAnswersMakeRoomForNewRequests() throws {
    let requests = requests { $0.countPerUser = 2 }
    try run(requests, name("a"))
    try run(requests, name("b"))
    #expect(claim(requests, name("c")) == "first", "the third takes the first one's place")
    #expect(claim(requests, name("b")) == "again")
    #expect(claim(requests, name("d")) == "first")
    #expect(claim(requests, name("e")) == "full", "what is under way makes no room")
    #expect(claim(requests, name("a", of: "bob")) == "first")
}

@Test func aUsersOldestAnswersMakeRoomForLongOnes() throws {
    let requests = requests { $0.bytesPerUser = 65_536 }
    for key in ["a", "b", "c"] { try run(requests, name(key), bytes: 20_000) }
    try run(requests, name("a", of: "bob"), bytes: 60_000)
    #expect(requests.heldBytes == 120_000)
    try run(requests, name("d"), bytes: 40_000)
    #expect(requests.heldBytes == 120_000)
    #expect(claim(requests, name("c")) == "again")
    #expect(claim(requests, name("a")) == "first")
    #expect(claim(requests, name("b")) == "first")
    #expect(claim(requests, name("a", of: "bob")) == "again", "others are not asked to make room")
}

@Test func whatWasKeptForLongEnoughIsOver() throws {
    let requests = requests { $0.keptSeconds = 10 }
    try run(requests, name("a"), now: 100 * second)
    try run(requests, name("b"), now: 100 * second)
    #expect(claim(requests, name("a"), now: 110 * second) == "again")
    #expect(claim(requests, name("a"), now: 110 * second + 1) == "first", "nobody is given it after its time")
    #expect(claim(requests, name("under way", of: "bob")) == "first")
    // Whoever does not come back has theirs let go as well.
    try run(requests, name("c", of: "carol"), now: 105 * second)
    #expect(requests.sweep(now: 112 * second))
    #expect(!requests.sweep(now: 116 * second))
    #expect(requests.heldBytes == 0)
    #expect(claim(requests, name("under way", of: "bob"), now: 900 * second) == "again")
}

@Test func answersAreForgottenWithTheirUser() async throws {
    let requests = requests()
    for key in ["a", "b"] { _ = claim(requests, name(key)) }
    _ = claim(requests, name("a", of: "bob"))
    #expect(try await requests.purge(user: "alice@example.org") == 2)
    #expect(try await requests.purge(user: "bob") == 1)
    #expect(claim(requests, name("a")) == "first")
}
