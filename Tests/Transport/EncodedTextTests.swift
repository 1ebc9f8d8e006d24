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
            for json in [string, #"[\#(string),"and another string after it"]"#] {
                let value = try Array(json.utf8).withUnsafeBytes { try WireJSON.parse(validated: $0) }
                let element = value.items?.first ?? value
                let text = try #require(element.encodedText)
                try #require(
                    Array(text.decoded.utf8) == Array(expected.utf8) && text.count == expected.utf8.count, "\(json)")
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
        let json = #"["\u0064ata: \#(String(repeating: "x", count: 70))\/"]"#
        let value = try Array(json.utf8).withUnsafeBytes { try WireJSON.parse(validated: $0) }
        #expect(WireJSON.copy(of: value).text == json)
        #expect(try value.json == WireJSON.parse(json).json)
        #expect(value.items?.first?.encodedText?.starts(with: "data:") == true)
        #expect(value.items?.first?.encodedText?.starts(with: "date:") == false)
    }
}
