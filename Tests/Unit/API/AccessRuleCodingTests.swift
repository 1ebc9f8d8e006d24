import FoundationEssentials
import Gossip
import Testing

@testable import API

private func decode<Value: Decodable>(_ type: Value.Type, _ text: String) throws -> Value {
    try JSONDecoder().decode(type, from: Data(text.utf8))
}

@Test func aRuleRoundTrips() throws {
    let rule = AccessRule(domains: ["anl.gov"], groups: ["g"], users: ["ci"], authenticatedWithinSeconds: 60)
    let text = try JSONEncoder().encode(rule)
    #expect(try JSONDecoder().decode(AccessRule.self, from: text) == rule)
    #expect(String(decoding: try JSONEncoder().encode(AccessRule()), as: UTF8.self) == "{}")
}

@Test func aRuleOfALaterVersionAdmitsNobody() throws {
    let rule = try decode(AccessRule.self, #"{"domains":["anl.gov"],"moonPhase":"full"}"#)
    let user = UserIdentity(subject: "s", username: "u", domain: "anl.gov")
    #expect(!rule.isUnderstood)
    #expect(rule.refusal(of: user, rule: "site x", nowSeconds: 1)?.part == .unknown)
    // A rule with only unknown fields does not count as empty.
    #expect(!(try decode(AccessRule.self, #"{"moonPhase":"full"}"#)).isEmpty)
}

@Test(arguments: [
    #"{"users":["\#(String(repeating: "x", count: 257))"]}"#,
    #"{"groups":[\#(Array(repeating: #""g""#, count: 65).joined(separator: ","))]}"#,
    #"{"groups":"g"}"#, #"{"authenticatedWithinSeconds":-1}"#,
])
func aRuleBeyondTheLimitsIsRefused(_ text: String) {
    #expect(throws: (any Error).self) { _ = try decode(AccessRule.self, text) }
}

@Test func recordsWithoutRulesStillDecode() throws {
    let variant = Variant(id: "m", state: .running, backend: "openai")
    let text = String(decoding: try JSONEncoder().encode(variant), as: UTF8.self)
    #expect(!text.contains("access"))
    #expect(try decode(Variant.self, text) == variant)
    var restricted = variant
    restricted.access = [NamedRule(name: "site x", rule: AccessRule(groups: ["g"]))]
    #expect(try JSONDecoder().decode(Variant.self, from: try JSONEncoder().encode(restricted)) == restricted)
    restricted.access = Array(repeating: restricted.access[0], count: 5)
    #expect(throws: (any Error).self) {
        _ = try JSONDecoder().decode(Variant.self, from: try JSONEncoder().encode(restricted))
    }
}
