import APITypes
import Gossip
import Selection
import Storage
import Testing

@testable import API

private func terms(_ fields: [String: String]) throws -> RequestTerms {
    RequestTerms(
        Caller(user: RequestUser(UserIdentity(staticToken: "ci")), role: .user), try RequestConditions(fields: fields))
}

@Suite struct RequestTermsTests {
    @Test func conditionsSurviveBeingStored() throws {
        let fields = [
            "OpenAI-Project": "climate", "Mesh-Site": "alpha, beta", "Mesh-Data-Class": "phi, cui", "Mesh-Residency": "",
            "Mesh-Require": "revision=abc, dtype=fp8, variant=any",
        ]
        let conditions = try RequestConditions(fields: fields)
        #expect(conditions.fields == fields)
        #expect(conditions.label == DataLabel(classes: ["phi", "cui"], sites: []))
    }

    @Test(
        arguments: [
            (["Mesh-Data-Class": "internal"], ["Mesh-Data-Class": "phi"], ["Mesh-Data-Class": "internal, phi"]),
            (["Mesh-Data-Class": "phi"], [:], ["Mesh-Data-Class": "phi"]),
            (["Mesh-Site": "alpha, beta"], ["Mesh-Site": "beta, gamma"], ["Mesh-Site": "beta"]),
            ([:], ["Mesh-Site": "beta"], ["Mesh-Site": "beta"]),
            (["Mesh-Residency": "alpha, beta"], ["Mesh-Residency": "alpha"], ["Mesh-Residency": "alpha"]),
            (["OpenAI-Project": "climate"], ["OpenAI-Project": ""], ["OpenAI-Project": "climate"]),
            (
                ["Mesh-Require": "revision=a"], ["Mesh-Require": "dtype=fp8, variant=any"],
                ["Mesh-Require": "revision=a, dtype=fp8"]
            ),
        ] as [([String: String], [String: String], [String: String])])
    func derivedWorkMeetsBothConditions(_ earlier: [String: String], _ own: [String: String], _ both: [String: String])
        throws
    {
        var derived = try terms(own)
        try derived.narrow(by: try RequestConditions(fields: earlier))
        #expect(derived.conditions.fields == both)
    }

    @Test(arguments: [
        ("Mesh-Site", "alpha", "beta"), ("OpenAI-Project", "climate", "fusion"),
        ("Mesh-Require", "revision=a", "revision=b"),
        ("Mesh-Require", "dtype=fp8", "dtype=bf16"),
    ])
    func conditionsThatNothingMeetsAreRefused(_ header: String, _ earlier: String, _ own: String) throws {
        var derived = try terms([header: own])
        let conditions = try RequestConditions(fields: [header: earlier])
        let error = #expect(throws: APIError.self) { try derived.narrow(by: conditions) }
        #expect(error?.status == 400 && error?.parameter == header)
    }

    @Test func aTieCannotWidenTheSites() throws {
        var tied = try terms(["Mesh-Site": "alpha, beta"])
        try tied.tie(to: "beta", because: "the URL names beta")
        #expect(tied.conditions.sites == ["beta"])
        #expect(throws: APIError.self) { try tied.tie(to: "alpha", because: "the URL names alpha") }
    }
}
