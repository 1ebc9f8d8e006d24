import Testing

@testable import Simulation

extension StudyServer {
    fileprivate mutating func start(_ request: Int) {
        start(SteppingServer.Sequence(request: request, promptTokens: 10, answerTokens: 1), now: 0)
    }
}

@Suite struct StudyServerTests {
    @Test("a request reads alone, and shares its writing with as many as the slots and the memory hold")
    func capacity() {
        #expect(site(slots: 1).capacity(input: 1000, output: 100) == 0.5)
        #expect(site(slots: 4).capacity(input: 1000, output: 100) == 0.8)
        #expect(site(slots: 64).capacity(input: 2400, output: 100) == 1 / 2.65)
    }

    @Test("a token takes longer by the slowdown when all slots are in use")
    func slowdown() {
        let site = site(slots: 3, slowdown: 1)
        #expect([1, 2, 3].map(site.tokenSeconds(running:)) == [0.01, 0.015, 0.02])
    }

    @Test("a full site queues requests in arrival order")
    func queueIsFIFO() {
        var site = site(slots: 1)
        site.start(0)
        site.enqueue(1)
        site.enqueue(2)
        #expect(site.waitingCount == 2 && site.dequeue() == nil)
        _ = site.advance(to: 0)
        #expect(site.advance(to: 1) == [.firstToken(request: 0), .ended(request: 0)])
        #expect(site.dequeue() == 1)
        #expect(site.waitingCount == 1)
    }

    @Test("estimates the queue wait")
    func expectedWait() {
        var site = site(slots: 2)
        #expect(site.expectedWait(capacity: 0.5, inTransit: 1) == 0)
        // Two requests are served every 4 s, so with both slots in use the next waits 2 s.
        for request in 0..<2 { site.start(request) }
        #expect(site.expectedWait(capacity: 0.5, inTransit: 0) == 2)
        site.enqueue(2)
        #expect(site.expectedWait(capacity: 0.5, inTransit: 1) == 6)
    }

    @Test("a site that ends loses its requests and restarts empty")
    func stopping() {
        var site = site(slots: 2, cacheTokens: 100)
        site.cache.insert(1, tokens: 50)
        for request in 0..<2 { site.start(request) }
        site.enqueue(2)
        #expect(site.stop().sorted() == [0, 1, 2])
        #expect(site.isDown && site.server.dueAt == nil && site.waitingCount == 0)
        site.restart()
        #expect(!site.isDown && site.runningCount + site.waitingCount == 0 && site.cache.use(1, prefix: 50) == 0)
    }
}

@Suite struct PrefixCacheTests {
    @Test("a cache hit is limited to the stored and the requested tokens")
    func use() {
        var cache = PrefixCache(capacity: 1000)
        #expect(cache.use(1, prefix: 100) == 0)
        cache.insert(1, tokens: 80)
        #expect(cache.use(1, prefix: 100) == 80)
        #expect(cache.use(1, prefix: 30) == 30)
        #expect(cache.use(2, prefix: 30) == 0)
        // A shorter prompt of the same conversation does not shrink the entry.
        cache.insert(1, tokens: 50)
        #expect(cache.use(1, prefix: 100) == 80 && cache.tokens == 80)
    }

    @Test("the least recently used entry is evicted")
    func evictsLeastRecentlyUsed() {
        var cache = PrefixCache(capacity: 100)
        for conversation in 1...3 { cache.insert(conversation, tokens: 30) }
        #expect(cache.use(1, prefix: 30) == 30)
        cache.insert(4, tokens: 40)
        // Entry 2 is evicted. Entry 1 is older, but was used more recently.
        #expect([1, 2, 3, 4].map { cache.use($0, prefix: 40) } == [30, 0, 30, 40])
        #expect(cache.tokens == 100)
    }

    @Test("an entry larger than the cache is dropped, along with its earlier version")
    func oversizedEntry() {
        var cache = PrefixCache(capacity: 100)
        cache.insert(1, tokens: 60)
        cache.insert(2, tokens: 30)
        cache.insert(1, tokens: 101)
        #expect(cache.use(1, prefix: 10) == 0 && cache.use(2, prefix: 30) == 30 && cache.tokens == 30)
    }
}
