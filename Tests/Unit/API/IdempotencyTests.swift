import Configuration
import Testing
import Trust

@testable import API
@testable import Transport

private let head = SharedResponse.Head(status: 200, fields: [], length: nil, isEventStream: true)
private let second: UInt64 = 1_000_000_000

private func response() -> SharedResponse {
    SharedResponse(callerBudget: ByteBudget(bytes: 1 << 20), totalBudget: ByteBudget(bytes: 1 << 30))
}

private func offer(_ response: SharedResponse, _ count: Int, of byte: UInt8 = 7) -> Bool {
    [UInt8](repeating: byte, count: count).withUnsafeBytes { response.offer($0) }
}

private struct ReadResult: Equatable {
    var bytes: [UInt8] = []
    /// What follows the bytes: `end`, `interrupted` or `wait`.
    var then = ""
}

/// Reads all that is available without waiting.
private func read(_ response: SharedResponse, _ reader: Int) -> ReadResult {
    var bytes: [UInt8] = []
    while true {
        switch response.next(reader, wantsHead: false) {
        case .head: return ReadResult(bytes: bytes, then: "head")
        case .bytes(let chunk): bytes += chunk
        case .end: return ReadResult(bytes: bytes, then: "end")
        case .interrupted: return ReadResult(bytes: bytes, then: "interrupted")
        case .wait: return ReadResult(bytes: bytes, then: "wait")
        }
    }
}

@Test func everyReaderGetsTheWholeResponse() throws {
    let response = response()
    let first = try #require(response.join())
    guard case .wait = response.next(first, wantsHead: true) else {
        Issue.record("there is no head yet")
        return
    }
    response.begin(head)
    guard case .head(let found) = response.next(first, wantsHead: true) else {
        Issue.record("the head comes first")
        return
    }
    #expect(found == head)
    #expect(offer(response, 100_000))
    #expect(read(response, first) == ReadResult(bytes: [UInt8](repeating: 7, count: 100_000), then: "wait"))
    let late = try #require(response.join())
    #expect(offer(response, 5, of: 8))
    response.end(isComplete: true)
    #expect(read(response, first) == ReadResult(bytes: [8, 8, 8, 8, 8], then: "end"))
    let all = read(response, late)
    #expect(all.bytes.count == 100_005 && all.then == "end")
    #expect(response.settle { $0 == head && $1.count == 100_005 })
    #expect(read(response, try #require(response.join())).bytes == all.bytes)
}

@Test func aResponseWithoutAHeadIsInterrupted() throws {
    let response = response()
    let reader = try #require(response.join())
    response.end(isComplete: true)
    guard case .interrupted = response.next(reader, wantsHead: true) else {
        Issue.record("a response without a head is interrupted")
        return
    }
    #expect(!response.settle { _, _ in true })
}

/// The response exceeds the caller's budget, or the total one.
@Test(arguments: [(1 << 20, 1 << 30), (1 << 30, 1 << 20)])
func aResponseTooLongToCacheIsStreamed(_ callerBytes: Int, _ totalBytes: Int) throws {
    let (callerBudget, totalBudget) = (ByteBudget(bytes: callerBytes), ByteBudget(bytes: totalBytes))
    let response = SharedResponse(callerBudget: callerBudget, totalBudget: totalBudget)
    let reader = try #require(response.join())
    response.begin(head)
    let maxBodyBytes = 1 << 20 - SharedResponse.baseBytes
    #expect(offer(response, maxBodyBytes))
    #expect(!response.isTooLong)
    #expect(callerBudget.inUse == 1 << 20 && totalBudget.inUse == 1 << 20)
    #expect(!offer(response, SharedResponse.baseBytes), "the writer waits for the readers")
    #expect(response.isTooLong)
    #expect(callerBudget.inUse == 0 && totalBudget.inUse == 0)
    #expect(read(response, reader).bytes.count == 1 << 20)
    #expect(offer(response, 10), "they have caught up")
    #expect(read(response, reader).bytes.count == 10)
    #expect(response.join() == nil, "its beginning is gone")
    #expect(!response.settle { _, _ in true })
    #expect(!response.isAbandoned(for: 10 * second, now: 100 * second))
    response.leave(reader, now: 100 * second)
    #expect(response.isAbandoned(for: 10 * second, now: 100 * second), "nobody could come back to it")
}

@Test func memoryIsChargedUntilTheResponseIsFreed() throws {
    let (callerBudget, totalBudget) = (ByteBudget(bytes: 1 << 20), ByteBudget(bytes: 1 << 20))
    do {
        let response = SharedResponse(callerBudget: callerBudget, totalBudget: totalBudget)
        response.begin(head)
        #expect(offer(response, 10_000))
        #expect(callerBudget.inUse == 16_384)
        #expect(response.settle { _, _ in true })
        #expect(callerBudget.inUse == 10_000 + SharedResponse.baseBytes && totalBudget.inUse == callerBudget.inUse)
    }
    #expect(callerBudget.inUse == 0 && totalBudget.inUse == 0)
}

@Test func theGracePeriodStartsWhenTheLastReaderLeaves() throws {
    let response = response()
    let readers = [try #require(response.join()), try #require(response.join())]
    response.leave(readers[0], now: 100 * second)
    #expect(!response.isAbandoned(for: 10 * second, now: 200 * second))
    response.leave(readers[1], now: 200 * second)
    #expect(!response.isAbandoned(for: 10 * second, now: 210 * second))
    #expect(response.isAbandoned(for: 10 * second, now: 211 * second))
}

@Test(arguments: [
    (200, "data: {\"x\":1}\n\ndata: [DONE]\n\n", true), (200, "data: {\"error\":{}}\n\n", false),
    (200, ": on its way\n\nevent: error\ndata: {}\n\n", false),
    (200, "data: {\"content\":\"data: {\\\"error\\\":\"}\n\n", true),
    (400, "", false), (429, "", false), (503, "", false),
])
func errorsAreNotCached(_ status: Int, _ body: String, _ isCacheable: Bool) {
    let head = SharedResponse.Head(status: status, fields: [], length: nil, isEventStream: true)
    #expect(IdempotentRequests.isCacheable(head, Array(body.utf8)) == isCacheable)
}

// MARK: Which requests are the same

private func requests(_ edit: (inout IdempotencySettings) -> Void = { _ in }) -> IdempotentRequests {
    var settings = IdempotencySettings()
    edit(&settings)
    return IdempotentRequests(settings, workers: [])
}

private func name(_ key: String, of caller: String = "alice", apiKey: String? = nil) -> IdempotentRequests.Name {
    IdempotentRequests.Name(caller: caller, apiKey: apiKey, path: "/v1/chat/completions", key: key)
}

/// `first`, `replay`, `bodyMismatch` or `full`.
private func claim(
    _ requests: IdempotentRequests, _ name: IdempotentRequests.Name, body: String = "{}", now: UInt64 = 0
) -> String {
    let digest = Array(body.utf8).withUnsafeBytes { Digest.sha256($0) }
    return switch requests.claim(name, username: "\(name.caller)@example.org", body: digest, now: now) {
    case .first: "first"
    case .replay: "replay"
    case .bodyMismatch: "bodyMismatch"
    case .full: "full"
    }
}

@Test func theSameCallerKeyRouteAndBodyAreTheSameRequest() {
    let requests = requests()
    #expect(claim(requests, name("a")) == "first")
    #expect(claim(requests, name("a")) == "replay")
    #expect(claim(requests, name("a"), body: "{ }") == "bodyMismatch")
    #expect(claim(requests, name("b")) == "first")
    #expect(claim(requests, name("a", of: "bob")) == "first")
    #expect(claim(requests, name("a", apiKey: "k1")) == "first", "another key may have fewer rights")
    var other = name("a")
    other.path = "/v1/embeddings"
    #expect(claim(requests, other) == "first")
}

/// Runs a request to completion. `bytes` is the size of its response, including overhead.
private func run(
    _ requests: IdempotentRequests, _ name: IdempotentRequests.Name, bytes: Int = 0, now: UInt64 = 0
) throws {
    let digest = Array("{}".utf8).withUnsafeBytes { Digest.sha256($0) }
    guard case .first(let response, _) = requests.claim(name, username: "", body: digest, now: now) else {
        Issue.record("\(name.key) is not the first")
        return
    }
    let run = IdempotentRequests.Run(name: name, response: response)
    requests.begin(head, run)
    #expect(
        [UInt8](repeating: 7, count: max(0, bytes - SharedResponse.baseBytes)).withUnsafeBytes { requests.offer($0, run) })
    #expect(response.settle { _, _ in true })
    _ = requests.store(name, response, now: now)
    response.end(isComplete: true)
}

@Test func theCountLimitEvictsAUsersOldestResponses() throws {
    let requests = requests { $0.countPerUser = 2 }
    try run(requests, name("a"))
    try run(requests, name("b"))
    #expect(claim(requests, name("c")) == "first", "the third takes the first one's place")
    #expect(claim(requests, name("b")) == "replay")
    #expect(claim(requests, name("d")) == "first")
    #expect(claim(requests, name("e")) == "full", "in-flight requests are not evicted")
    #expect(claim(requests, name("a", of: "bob")) == "first")
}

@Test func theSizeLimitEvictsAUsersOldestResponses() throws {
    let requests = requests { $0.bytesPerUser = 65_536 }
    for key in ["a", "b", "c"] { try run(requests, name(key), bytes: 20_000) }
    try run(requests, name("a", of: "bob"), bytes: 60_000)
    #expect(requests.cachedBytes == 120_000)
    try run(requests, name("d"), bytes: 40_000)
    #expect(requests.cachedBytes == 120_000)
    #expect(claim(requests, name("c")) == "replay")
    #expect(claim(requests, name("a")) == "first")
    #expect(claim(requests, name("b")) == "first")
    #expect(claim(requests, name("a", of: "bob")) == "replay", "other users' responses are not evicted")
}

@Test func cachedResponsesExpire() throws {
    let requests = requests { $0.keptSeconds = 10 }
    try run(requests, name("a"), now: 100 * second)
    try run(requests, name("b"), now: 100 * second)
    #expect(claim(requests, name("a"), now: 110 * second) == "replay")
    #expect(claim(requests, name("a"), now: 110 * second + 1) == "first", "an expired response is not replayed")
    #expect(claim(requests, name("in flight", of: "bob")) == "first")
    // The responses of users who never return are removed too.
    try run(requests, name("c", of: "carol"), now: 105 * second)
    #expect(requests.sweep(now: 112 * second))
    #expect(!requests.sweep(now: 116 * second))
    #expect(requests.cachedBytes == 0)
    #expect(claim(requests, name("in flight", of: "bob"), now: 900 * second) == "replay")
}

@Test func purgingAUserRemovesTheirResponses() async throws {
    let requests = requests()
    for key in ["a", "b"] { _ = claim(requests, name(key)) }
    _ = claim(requests, name("a", of: "bob"))
    #expect(try await requests.purge(user: "alice@example.org") == 2)
    #expect(try await requests.purge(user: "bob") == 1)
    #expect(claim(requests, name("a")) == "first")
}
