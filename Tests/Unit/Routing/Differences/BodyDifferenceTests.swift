import Base
import Gossip
import Testing
import Transport
import Trust

@testable import Routing
@testable import Selection

private func text(_ count: Int, _ random: inout SplitMix64) -> [UInt8] {
    (0..<count).map { _ in UInt8.random(in: 97...122, using: &random) }
}

private func encode(_ body: [UInt8], from base: [UInt8]) -> [UInt8] {
    let outline = base.withUnsafeBytes { BodyOutline($0, BodyOutline.pieces(of: $0)) }
    return body.withUnsafeBytes {
        BodyDifference(BodyOutline.pieces(of: $0), from: outline).encoded($0, Digest.sha256($0)).bytes
    }
}

private func rebuild(_ encoded: [UInt8], on base: [UInt8]) -> [UInt8]? {
    encoded.withUnsafeBytes { BodyDifference(parsing: $0, baseSize: base.count)?.rebuild($0, on: base)?.body }
}

private func words(_ numbers: UInt32...) -> [UInt8] { numbers.flatMap { withUnsafeBytes(of: $0.littleEndian, Array.init) } }

@Suite struct BodyDifferenceTests {
    @Test(arguments: 0..<20 as Range<UInt64>)
    func editsAnywhereCostLittle(seed: UInt64) {
        var random = SplitMix64(seed: seed)
        let base = text(100_000, &random)
        var body = base
        for place in [99_900, Int.random(in: 1000..<90_000, using: &random), 10] {
            body.replaceSubrange(place..<place + .random(in: 0...50, using: &random), with: text(30, &random))
        }
        let encoded = encode(body, from: base)
        #expect(rebuild(encoded, on: base) == body)
        #expect(encoded.count < 8000)
    }

    @Test func oddBodiesComeBackWhole() {
        var random = SplitMix64(seed: 1)
        let (some, same) = (text(9000, &random), [UInt8](repeating: 120, count: 50_000))
        let bodies: [[UInt8]] = [
            [], [1], some, some + some + some, Array(some.reversed()), same, same + some, Array(same.prefix(2049)),
        ]
        for base in bodies {
            for body in bodies { #expect(rebuild(encode(body, from: base), on: base) == body) }
        }
    }

    @Test func aDifferenceCannotUnfoldOrLeaveItsBase() {
        let digest = [UInt8](repeating: 0, count: 32)
        let hostile = [
            words(2001, 0, 2001, 0), words(2001, 1), words(.max, .max), words(20), words(3), [1],
            Array(repeatElement(words(3, 5), count: 900).joined()),
        ]
        for parts in hostile {
            #expect(
                (digest + parts).withUnsafeBytes { BodyDifference(parsing: $0, baseSize: 1000) } == nil,
                "\(parts.prefix(16))")
        }
        #expect(digest.prefix(31).withUnsafeBytes { BodyDifference(parsing: $0, baseSize: 1000) } == nil)
        #expect((digest + words(2001, 0)).withUnsafeBytes { BodyDifference(parsing: $0, baseSize: 1000) }?.size == 1000)
    }

    @Test func aDamagedDifferenceNeverYieldsAnotherBody() {
        var random = SplitMix64(seed: 2)
        let base = text(5000, &random)
        let body = base.prefix(2000) + [1] + base.suffix(2500)
        let encoded = encode(Array(body), from: base)
        for index in encoded.indices {
            var damaged = encoded
            damaged[index] ^= .random(in: 1...255, using: &random)
            #expect(rebuild(damaged, on: base) == nil)
            #expect(rebuild(Array(encoded.prefix(index)), on: base) == nil)
        }
        #expect(rebuild(encoded, on: text(5000, &random)) == nil)
    }
}

@Suite struct BodyCacheTests {
    private let memory = MemoryBudget(bytes: 4_000_000)
    private let alice = BodyCacheTests.owner()

    private static func owner(user: String = "alice", label: String = "0", site: String = "a") -> BodyOwner {
        BodyOwner(UserIdentity(subject: "id-\(user)", username: user), label: label, peer: NodeID(site: site, node: "n"))
    }

    @discardableResult
    private func keep(_ byte: UInt8, in cache: BodyCache, superseding base: SHA256Digest? = nil, now: UInt64 = 0)
        -> SHA256Digest
    {
        let body = [UInt8](repeating: byte, count: 200_000)
        let digest = body.withUnsafeBytes { Digest.sha256($0) }
        cache.keep(body, digest, for: alice, superseding: base, now: now)
        return digest
    }

    @Test func aBodyIsOnlyItsOwners() {
        let cache = BodyCache(within: memory)
        let digest = keep(1, in: cache)
        for other in [Self.owner(user: "bob"), Self.owner(label: "1"), Self.owner(site: "b")] {
            #expect(cache.body(digest, of: other, now: 0) == nil)
        }
        #expect(cache.remove(user: "bob") == 0)
        #expect(cache.body(digest, of: alice, now: 0) != nil)
        #expect(cache.remove(user: "alice") == 1)
    }

    @Test func bodiesExpire() {
        let cache = BodyCache(within: memory)
        let first = keep(1, in: cache)
        let second = keep(2, in: cache, superseding: first)
        #expect(cache.body(first, of: alice, now: BodyCache.supersededLifetime - 1) != nil)
        #expect(cache.body(first, of: alice, now: BodyCache.supersededLifetime) == nil)
        #expect(cache.body(second, of: alice, now: BodyCache.lifetime - 1) != nil)
        cache.removeExpired(now: BodyCache.lifetime)
        #expect(cache.remove(user: "alice") == 0)
    }

    @Test func theOldestGiveWayToNewerOnesAndAllToRequests() throws {
        let cache = BodyCache(within: memory)
        let digests = (1...6).map { keep($0, in: cache, now: UInt64($0)) }
        #expect(digests.map { cache.body($0, of: alice, now: 6) != nil } == [false, false, true, true, true, true])
        let request = try memory.account(of: "bob").reserve(3_900_000)
        withExtendedLifetime(request) { #expect(cache.remove(user: "alice") == 0) }
    }
}
