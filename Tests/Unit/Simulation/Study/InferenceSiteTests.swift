import Testing

@testable import Simulation

extension InferenceSite {
    /// Starts a request without a prompt, whose answer alone takes `work` seconds.
    fileprivate mutating func start(_ request: Int, work: Double, now: Double) {
        beginAnswer(request, output: work / tokenSeconds, now: start(request, input: 0, now: now))
    }
}

@Suite struct InferenceSiteTests {
    @Test("prompts are read one after another, and hold their slots meanwhile")
    func reading() throws {
        var site = site(slots: 2)
        #expect(site.start(7, input: 500, now: 10) == 10.5)
        #expect(site.start(8, input: 2000, now: 10) == 12.5)
        #expect(!site.hasRoom && site.nextEnd == nil)
        site.beginAnswer(7, output: 100, now: 10.5)
        #expect(try #require(site.nextEnd) == 11.5)
        #expect(site.finish(now: 11.5) == 7)
        #expect(site.stop() == [8])
    }

    @Test("the capacity is bound by the slots, and by reading")
    func capacity() {
        #expect(site(slots: 1).capacity(input: 1000, output: 100) == 0.5)
        #expect(abs(site(slots: 64).capacity(input: 1000, output: 100) - 1) < 1e-9)
    }

    @Test("concurrent requests share the speed")
    func sharing() throws {
        // With all three slots in use a token takes twice as long; with two, 1.5 times as long.
        var site = site(slots: 3, slowdown: 1)
        for request in 0..<3 { site.start(request, work: Double(request + 1), now: 0) }
        // 1 s of work at half speed, then 1 s of work for two requests at two thirds, then 1 s alone.
        for (request, end) in [(0, 2.0), (1, 3.5), (2, 4.5)] {
            #expect(abs(try #require(site.nextEnd) - end) < 1e-9)
            #expect(site.finish(now: end) == request)
        }
    }

    @Test("a request slows the others from the moment it starts")
    func joining() throws {
        var site = site(slots: 2, slowdown: 1)
        site.start(0, work: 2, now: 0)
        site.start(1, work: 4, now: 1)
        // The first request has 1 s of work left, at half speed.
        #expect(abs(try #require(site.nextEnd) - 3) < 1e-9)
        #expect(site.finish(now: 3) == 0)
        #expect(abs(try #require(site.nextEnd) - 6) < 1e-9)
    }

    @Test("a full site queues requests in arrival order")
    func queueIsFIFO() {
        var site = site(slots: 1)
        #expect(site.hasRoom)
        site.start(0, work: 1, now: 0)
        site.enqueue(1)
        site.enqueue(2)
        #expect(!site.hasRoom && site.waitingCount == 2 && site.dequeue() == nil)
        #expect(site.finish(now: 1) == 0)
        // A new request must queue behind the waiting ones.
        #expect(!site.hasRoom)
        #expect(site.dequeue() == 1)
        #expect(site.waitingCount == 1)
    }

    @Test("estimates the queue wait")
    func expectedWait() {
        var site = site(slots: 2)
        #expect(site.expectedWait(capacity: 0.5, inTransit: 1) == 0)
        // Two requests are served every 4 s, so with both slots in use the next waits 2 s.
        for request in 0..<2 { site.start(request, work: 4, now: 0) }
        #expect(site.expectedWait(capacity: 0.5, inTransit: 0) == 2)
        site.enqueue(2)
        #expect(site.expectedWait(capacity: 0.5, inTransit: 1) == 6)
    }

    @Test("a site that ends loses its requests and restarts empty")
    func stopping() throws {
        var site = site(slots: 2, cacheTokens: 100)
        site.cache.insert(1, tokens: 50)
        for request in 0..<2 { site.start(request, work: 9, now: 0) }
        site.enqueue(2)
        #expect(site.stop().sorted() == [0, 1, 2])
        #expect(site.isDown && site.nextEnd == nil && site.waitingCount == 0)
        site.restart(now: 50)
        #expect(!site.isDown && site.hasRoom && site.cache.use(1, prefix: 50) == 0)
        site.start(3, work: 2, now: 60)
        #expect(try #require(site.nextEnd) == 62)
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
