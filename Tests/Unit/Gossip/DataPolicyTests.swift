import Gossip
import Testing

private let policy = DataPolicy(
    classes: [
        DataClass(name: "phi", paths: [.onSite]), DataClass(name: "export-controlled", paths: [.onSite, .peer]),
        DataClass(name: "cloud", paths: [.globusCloud, .onSite, .peer]),
    ],
    residency: [
        DataPolicy.Residency(users: AccessRule(domains: ["anl.gov"]), sites: ["alpha", "beta"]),
        DataPolicy.Residency(users: AccessRule(groups: ["g1"]), sites: ["alpha"]),
    ],
    assumed: [DataPolicy.Assumed(users: AccessRule(groups: ["clinic"]), dataClass: "phi")])

private func user(_ domain: String? = "uchicago.edu", groups: [String] = []) -> UserIdentity {
    UserIdentity(subject: "s", username: "u@\(domain ?? "")", domain: domain, groups: groups)
}

private func variant(_ classes: [String], _ path: DataPath?) -> Variant {
    Variant(id: "m", state: .running, backend: "openai", dataClasses: classes, path: path)
}

struct PolicyCase: Sendable, CustomTestStringConvertible {
    var classes: [String]
    var accepts: [String]
    var path: DataPath?
    var isRemote: Bool
    var expected: DataRefusal?
    var testDescription: String { "\(classes) to \(accepts) by \(path?.rawValue ?? "?"), away: \(isRemote)" }

    init(_ classes: [String], _ accepts: [String], _ path: DataPath?, away: Bool = false, _ expected: DataRefusal?) {
        self.classes = classes
        self.accepts = accepts
        self.path = path
        isRemote = away
        self.expected = expected
    }
}

private let all = ["phi", "export-controlled", "cloud"]
private let testCases: [PolicyCase] = [
    PolicyCase([], [], .globusCloud, away: true, nil),
    PolicyCase([], [], nil, away: true, nil),
    PolicyCase(["phi"], all, .onSite, nil),
    PolicyCase(["phi"], [], .onSite, .classNotAccepted("phi")),
    PolicyCase(["phi"], all, .onSite, away: true, .path(.peer, ["phi"])),
    PolicyCase(["phi"], all, .globusCloud, .path(.globusCloud, ["phi"])),
    PolicyCase(["phi"], all, nil, .pathUnknown(["phi"])),
    PolicyCase(["phi"], all, .peer, .path(.peer, ["phi"])),
    PolicyCase(["export-controlled"], all, .onSite, away: true, nil),
    PolicyCase(["export-controlled"], all, .globusCloud, away: true, .path(.globusCloud, ["export-controlled"])),
    PolicyCase(["cloud"], all, .globusCloud, away: true, nil),
    // Each class must be accepted and must allow the path.
    PolicyCase(["cloud", "phi"], ["cloud"], .onSite, .classNotAccepted("phi")),
    PolicyCase(["cloud", "phi"], all, .globusCloud, .path(.globusCloud, ["cloud", "phi"])),
    PolicyCase(["cloud", "phi"], all, .onSite, nil),
]

@Test(arguments: testCases) func dataGoesWhereItsClassesAllow(_ testCase: PolicyCase) throws {
    let model = variant(testCase.accepts, testCase.path)
    let demands = try policy.demands(of: user(), requested: testCase.classes, nowSeconds: 1)
    #expect(demands.refusal(by: model, at: "gamma", isRemote: testCase.isRemote) == testCase.expected)
    // The serving site reaches the same result from the forwarded classes.
    #expect(
        policy.demands(forwarded: testCase.classes).refusal(by: model, at: "gamma", isRemote: testCase.isRemote)
            == testCase.expected)
}

@Test func anUnknownClassIsAnError() {
    #expect(throws: UnknownDataClass(name: "secret", known: all)) {
        try policy.demands(of: user(), requested: ["phi", "secret"], nowSeconds: 1)
    }
    #expect(throws: UnknownDataClass(name: "phi", known: [])) {
        try DataPolicy.none.demands(of: user(), requested: ["phi"], nowSeconds: 1)
    }
}

/// A peer may forward any class. An unknown one is refused even if the model's catalog lists it.
@Test func aServingSiteRefusesClassesThatItDoesNotKnow() {
    let restrictions = policy.demands(forwarded: ["secret"])
    #expect(restrictions.refusal(by: variant([], .onSite), at: "beta", isRemote: true) == .classNotAccepted("secret"))
    #expect(
        restrictions.refusal(by: variant(["secret"], .onSite), at: "beta", isRemote: false) == .path(.onSite, ["secret"]))
}

@Test func residencyRulesRestrictSites() throws {
    func refusal(_ user: UserIdentity?, at site: String) throws -> DataRefusal? {
        try policy.demands(of: user, requested: [], nowSeconds: 1).refusal(
            by: variant([], .onSite), at: site, isRemote: true)
    }
    #expect(try refusal(user(), at: "gamma") == nil)
    #expect(try refusal(user("anl.gov"), at: "beta") == nil)
    #expect(try refusal(user("anl.gov"), at: "gamma") == .residency(["alpha", "beta"]))
    // All rules that match the user apply.
    #expect(try refusal(user("anl.gov", groups: ["g1"]), at: "beta") == .residency(["alpha"]))
    // Every rule applies to an unknown user.
    #expect(try refusal(nil, at: "beta") != nil)
}

@Test func assumedClassesApplyWithoutBeingDeclared() throws {
    let demands = try policy.demands(of: user(groups: ["clinic"]), requested: ["cloud"], nowSeconds: 1)
    #expect(demands.classes == ["cloud", "phi"])
    #expect(demands.paths == [.onSite])
    #expect(try policy.demands(of: user(groups: ["clinic"]), requested: ["phi"], nowSeconds: 1).classes == ["phi"])
    #expect(try policy.demands(of: user(), requested: [], nowSeconds: 1).isEmpty)
}
