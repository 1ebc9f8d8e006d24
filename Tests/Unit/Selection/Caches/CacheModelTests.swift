import Testing

@testable import Selection

@Suite struct CacheModelTests {
    private let index = PrefixIndex(capacity: 1 << 14, secret: 0x243f_6a88_85a3_08d3)
    private let place = CacheTracker()

    @Test(arguments: [
        ("abcdefgh", 8000.0), ("abcdefghij", 8000), ("abcdefgX", 7000), ("abc", 3000), ("Xbcdefgh", 0), ("", 0),
    ])
    func theCommonBeginningIsCached(letters: String, tokens: Double) {
        place.serve(index.prompt("abcdefgh"))
        #expect(place.cachedTokens(of: index.prompt(letters)) == tokens)
    }

    @Test(arguments: [(1, 0.0), (15, 0), (16, 16)]) func lessThanABlockIsNotCached(tokens: Int, cached: Double) {
        var builder = PromptPrefixes.Builder(for: index)
        Array("Hello.".utf8).withUnsafeBytes { builder.append($0) }
        let prompt = PromptPrefixes(builder, tokens: tokens)
        place.serve(prompt)
        #expect(place.cachedTokens(of: prompt) == cached)
    }

    @Test func ownersAndPlacesAreApart() {
        let other = CacheTracker()
        place.serve(index.prompt("abc", key: "k"))
        other.serve(index.prompt("xyz"))
        #expect(other.cachedTokens(of: index.prompt("abc")) == 0)
        let match = place.outlook(for: index.prompt("abc|d", owner: "bob", key: "k"))
        #expect(match.cachedTokens == 0 && match.promptsSinceLastTurn == nil)
    }

    @Test func aRejectedPromptIsTakenBack() {
        place.serve(index.prompt("ab"))
        place.begin(index.prompt("abcd")).end()
        #expect(place.cachedTokens(of: index.prompt("abcd")) == 2000)
    }

    @Test func aRestartEmptiesTheCache() {
        place.serve(index.prompt("ab"))
        place.forget()
        place.serve(index.prompt("cd"))
        #expect(place.cachedTokens(of: index.prompt("ab")) == 0)
    }

    @Test func aServerWithoutACacheIsFoundOutAndMayGetOne() {
        let prompt = index.prompt("abcd")
        for _ in 0..<20 { place.serve(prompt) }
        #expect(place.cachedTokens(of: prompt) == 4000, "no report is no evidence")
        for _ in 0..<20 { place.serve(prompt, cached: 0) }
        #expect(place.cachedTokens(of: prompt) < 400)
        for _ in 0..<20 { place.serve(prompt, cached: 4000) }
        #expect(place.cachedTokens(of: prompt) > 3600)
    }

    @Test func aSmallCacheKeepsOnlyRecentPrompts() {
        let prompts = (0..<20).map { index.prompt("ab", owner: "\($0)") }
        for prompt in prompts + prompts + prompts {
            place.serve(prompt, cached: 0)
            place.serve(prompt, cached: 2000)
        }
        #expect(place.cachedTokens(of: prompts[0]) < 500)
        #expect(place.cachedTokens(of: prompts[19]) == 2000)
    }

    @Test func aFullIndexForgetsTheOldestPrompts() {
        let small = PrefixIndex(capacity: 256, secret: index.secret)
        for number in 0..<1000 { place.serve(small.prompt("a", owner: "\(number)")) }
        #expect(place.cachedTokens(of: small.prompt("a", owner: "0")) == 0)
        #expect(place.cachedTokens(of: small.prompt("a", owner: "999")) == 1000)
    }

    @Test func aHugePromptHasFewPrefixes() {
        var builder = PromptPrefixes.Builder(for: index)
        [UInt8](repeating: 65, count: 2 * PromptPrefixes.Builder.maxBytes).withUnsafeBytes { builder.append($0) }
        let prompt = PromptPrefixes(builder, tokens: 2_000_000)
        place.serve(prompt)
        #expect(prompt.prefixes.count < 300)
        #expect((1_000_000..<1_050_000).contains(place.cachedTokens(of: prompt)))
    }

    @Test func everyByteCounts() {
        let hashes = (0..<103).map { position in
            var text = [UInt8](repeating: 32, count: 103)
            text[position] = 1
            var builder = PromptPrefixes.Builder(for: index)
            text.withUnsafeBytes { builder.append($0) }
            return PromptPrefixes(builder, tokens: 1).prefixes[0].hash
        }
        #expect(Set(hashes).count == 103)
    }
}
