import Base
import Testing
import Transport

/// Strings are skipped sixteen bytes at a time, so each pair of pieces is tried at every offset.
@Suite struct EncodedTextTests {
    static let pieces = [
        "", "n", #"\n"#, #"\""#, #"\\"#, #"\\\\"#, #"\/"#, #"\b"#, #"\u0041"#, #"\u00e9"#, #"\u20AC"#, #"\ud83d\ude00"#, "é",
        "😀",
    ]

    static func strings(with middle: String) -> [String] {
        (0...33).flatMap { offset in
            [0, 1, 70].map { rest in
                let before = String(repeating: "a", count: 48 + offset)
                return #""\t\#(before)\#(middle)\#(String(repeating: "b", count: rest))""#
            }
        }
    }

    @Test(arguments: pieces, pieces)
    func skippingAgreesWithDecoding(_ first: String, _ second: String) throws {
        for string in Self.strings(with: first + second) {
            let expected = try #require(try WireJSON.parse(string).text)
            for json in [#"{"a":\#(string)}"#, #"{"a":\#(string),"b":"and another string after it"}"#] {
                let (text, count) = try withOutline(of: json) {
                    ($0["a"]?.value.text ?? "", $0["a"]?.value.encodedText?.count)
                }
                try #require(Array(text.utf8) == Array(expected.utf8) && count == expected.utf8.count, "\(json)")
            }
            let scanned = Array(string.utf8).withUnsafeBytes { JSONScanner.decodedCount($0, in: 0..<$0.count) }
            try #require(scanned == expected.utf8.count + 2, "\(string)")
        }
    }

    @Test(arguments: ["\n", #"\x"#, #"\\""#, #"\ud83d"#, #"\u12"#, "\"", "\\\n"])
    func theScannerFindsAFaultAtEveryOffset(_ fault: String) {
        for string in Self.strings(with: "\(fault)z") {
            let isAccepted = Array(#"{"a":\#(string)}"#.utf8).withUnsafeBytes { JSONMembers($0, []) != nil }
            #expect(!isAccepted, "\(string)")
        }
    }

    @Test func onlyACopyKeepsTheEscapes() throws {
        let json = #"{"a":"\u0064ata: x\/"}"#
        let parsed = try WireJSON.parse(json)
        try withOutline(of: json) { root in
            #expect(WireJSON.copy(of: root.value).text == json)
            #expect(root.value.json == parsed.json)
            #expect(root["a"]?.value.encodedText?.starts(with: "data:") == true)
            #expect(root["a"]?.value.encodedText?.starts(with: "date:") == false)
        }
    }
}
