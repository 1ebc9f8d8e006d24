import Testing
import Transport

private func edited(_ json: String, _ edit: (JSONMembers) -> BodySplice?) -> String? {
    Array(json.utf8).withUnsafeBytes { bytes in
        JSONMembers(bytes, ["a"]).map { String(decoding: [edit($0)].compactMap { $0 }.applied(in: bytes), as: UTF8.self) }
    }
}

@Suite struct JSONMembersTests {
    @Test(
        arguments: [
            ("{}", #"{"a":1}"#), (#"{"b":{"a":0}} "#, #"{"b":{"a":0},"a":1} "#), (#"{"a" : null}"#, #"{"a" : 1}"#),
            (#"{"\u0061":"x"}"#, #"{"\u0061":1}"#), ("[]", nil), (#"{"a":"#, nil),
        ] as [(String, String?)])
    func setting(_ json: String, _ expected: String?) { #expect(edited(json) { $0.setting("a", to: "1".utf8) } == expected) }

    @Test(arguments: [
        (#"{"a":[1,2]}"#, "{}"), (#"{"a":1 , "b":2}"#, #"{ "b":2}"#), (#"{"b":"," , "a":1}"#, #"{"b":"," }"#),
        (#"{"b":2}"#, #"{"b":2}"#),
    ])
    func removing(_ json: String, _ expected: String) { #expect(edited(json) { $0.removing("a") } == expected) }

    @Test func readsValuesAndNamesADuplicate() {
        Array(#"{"s":"\u00e9\n","t":true,"n":1,"n":-2,"z":null}"#.utf8).withUnsafeBytes { bytes in
            let members = JSONMembers(bytes, ["s", "t", "n", "z"])
            #expect(members?.text("s") == "é\n" && members?.truth("t") == true && members?.integer("n") == -2)
            #expect(members?["z"] == nil && members?.member("z") != nil && members?.duplicate == "n")
        }
    }
}
