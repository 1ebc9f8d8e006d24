import Base
import Testing
import Transport

/// Reads a JSON object through its outline.
func withOutline<Value>(of json: String, _ work: (JSONSlice) throws -> Value) throws -> Value {
    try Array(json.utf8).withUnsafeBytes { bytes in try #require(JSONOutline(object: bytes)).withRoot(of: bytes, work) }
}

@Suite struct JSONOutlineTests {
    static let objects = [
        "{}", " {\n\"a\" : [ ] ,\r\n\"b\" : { } } ", #"{"":"","a":[[],[[1]],{"b":{"c":null}},"x"],"d":true,"e":false}"#,
        #"{"a":1,"b":2,"a":{"a":3,"a":4}}"#, #"{"\u0061\n":"\u00e9\"","é":"😀"}"#,
        #"{"n":[0,-0,-12,1.5,1e3,999999999999999999,-9223372036854775808,9223372036854775808]}"#,
        #"{"many":[\#(Array(repeating: "[0]", count: 500).joined(separator: ","))]}"#,
    ]

    @Test(arguments: objects) func slicesReadAsParsedValuesDo(_ json: String) throws {
        let parsed = try WireJSON.parse(json)
        let detached = try withOutline(of: json) { root in
            for pair in parsed.pairs ?? [] { #expect(root.member(pair.name)?.value == pair.value) }
            #expect(root.member("absent") == nil)
            #expect(root.value.json == parsed.json)
            let copy = try WireJSON.parse(WireJSON.copy(of: root.value).bytes)
            #expect(copy == parsed)
            return root.value.detached
        }
        #expect(detached == parsed)
    }

    @Test(arguments: objects) func bothEstimatesOfMemoryAgree(_ json: String) throws {
        let scanned = Array(json.utf8).withUnsafeBytes(WireJSON.workingMemory(for:))
        let outlined = try withOutline(of: json, WireJSON.workingMemory(for:))
        #expect(abs(outlined - scanned) <= 64)
    }

    @Test func aCopyHasNoLineBreakThatWouldEndAnEvent() throws {
        let copy = try withOutline(of: "{\"a\":\r[1,\n 2],\"b\":\"\\n\"}") { WireJSON.copy(of: $0.value).text }
        #expect(copy == #"{"a":[1, 2],"b":"\n"}"#)
    }

    @Test func aCopyTellsWhereItsMembersAre() {
        var ranges: [String: Range<Int>] = [:]
        let object = WireValue.members(["a": .list([.null]), "model": .string("m")])
        let bytes = WireJSON.copy(ofObject: object, capacity: 0) { ranges[$0] = $1 }.bytes
        #expect(ranges.mapValues { String(decoding: bytes[$0], as: UTF8.self) } == ["a": "[null]", "model": #""m""#])
    }

    @Test(arguments: ["", "[]", "1", "{", #"{"a":1}}"#, #"{"a":NaN}"#, #"{"a":"\ud83d"}"#])
    func onlyAValidObjectHasAnOutline(_ json: String) throws {
        try Array(json.utf8).withUnsafeBytes { bytes in
            #expect(JSONOutline(object: bytes) == nil)
            let body = try OutlinedBody(bytes, charging: nil)
            #expect(body.outline == nil)
        }
    }

    @Test(arguments: [
        (#"{"a":[1,2]}"#, true), (#"{"a":[1,2,3]}"#, false), (#"{"a":12345}"#, true), (#"{"a":123456}"#, false),
    ])
    func theLimitsOfTheParserHold(_ json: String, _ fits: Bool) throws {
        var limits = ParseLimits()
        limits.items = 4
        limits.digits = 5
        try Array(json.utf8).withUnsafeBytes { bytes in
            #expect((JSONOutline(object: bytes, limits: limits) != nil) == fits)
            let outline = try #require(try OutlinedBody(bytes, charging: nil).outline)
            #expect(((try? outline.check(limits)) != nil) == fits)
        }
    }

    @Test func aBodyWithARefusedFieldStillHasItsWholeOutline() throws {
        try Array(#"{"stream":"yes","thread":{"type":"continue"}}"#.utf8).withUnsafeBytes { bytes in
            let body = try OutlinedBody(bytes, charging: nil)
            #expect(throws: JSONSyntaxError.self) { try body.scan.get() }
            #expect(body.outline?.withRoot(of: bytes) { $0["thread"]?["type"]?.isString("continue") } == true)
        }
    }

    @Test func theOutlineOfADenseBodyCountsAgainstTheBudget() throws {
        let json = #"{"a":[\#(Array(repeating: "0", count: 100_000).joined(separator: ","))]}"#
        let budget = MemoryBudget(bytes: 10 << 20)
        try Array(json.utf8).withUnsafeBytes { bytes in
            let body = try OutlinedBody(bytes, charging: budget.account(of: "u"))
            withExtendedLifetime(body) { #expect(budget.inUse > 10 * bytes.count) }
            let small = MemoryBudget(bytes: 1 << 20)
            #expect(throws: MemoryShortage.self) { try OutlinedBody(bytes, charging: small.account(of: "u")) }
            #expect(small.inUse == 0)
        }
        #expect(budget.inUse == 0)
    }

    @Test(arguments: [
        (#"{"reasoning":"Hm"}"#, true), (#"{"reasoning_content":"Hm"}"#, true), (#"{"reasoning":null}"#, false),
        (#"{"content":"\"reasoning\""}"#, false),
    ])
    func theScanNoticesThoughts(_ message: String, _ hasThoughts: Bool) throws {
        let scan = try Array(#"{"reasoning":"high","messages":[\#(message)]}"#.utf8).withUnsafeBytes {
            try InferenceBody.scan($0)
        }
        #expect(scan.hasThoughts == hasThoughts)
    }
}
