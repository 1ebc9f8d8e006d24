import Base
import OperatingSystem
import Testing

@testable import API

private enum Color: String, Codable, CaseIterable { case red, green }

private struct Sample: Codable {
    struct Part: Codable {
        var share: Double
        var sizes: [UInt16]
    }

    var name = "a\"b"
    var count: Int?
    var color: Color?
    @Time var at = "2026-12-01T00:00:00Z"
    @Time var until: String?
    @OneOf<Color> var state = "red"
    @OneOfOrNull<Color> var was: String?
    @Omitted var note: String?
    var parts = [Part(share: 1.0 / 3, sizes: [1, 2]), Part(share: .nan, sizes: [])]
    var totals = ["z": 1, "m": 2, "a": 3]
    var isLast = true
}

private struct Extra: Codable, SchemaRefining {
    var more = false
    static func refine(_ derived: Schema) -> Schema { derived.replacing(["more": .optional(.boolean)]) }
}

/// One declaration gives what the node writes, its schema, and what a command reads.
@Suite struct ResponseTypeTests {
    private static let members = #"""
        "name":"a\"b","count":null,"color":null,"at":"2026-12-01T00:00:00Z","until":null,"state":"red","was":null,\#
        "parts":[{"share":0.333333,"sizes":[1,2]},{"share":null,"sizes":[]}],"totals":{"a":3,"m":2,"z":1},"isLast":true
        """#

    @Test func writesPropertiesInOrderAndNilAsNull() {
        #expect(JSONWriter.text(of: Sample()) == "{\(Self.members)}")
        #expect(JSONWriter.text(of: Sample(note: "n")).contains(#""was":null,"note":"n","parts""#))
    }

    @Test func mergedTypesShareOneObject() {
        #expect(JSONWriter.text(of: [Merged(Sample(), Extra())]) == "[{\(Self.members),\"more\":false}]")
    }

    @Test func readsCasesOfALaterVersionAndAbsentOptionals() throws {
        let json = #"{"name":"","at":"t","state":"blue","parts":[],"totals":{},"isLast":false,"more":true}"#
        let read = try #require(JSONCoding.decode(Merged<Sample, Extra>.self, json.utf8))
        #expect(read.state == "blue" && read.until == nil && read.was == nil && read.note == nil && read.more)
    }

    @Test func derivesTheSchema() {
        let color = Schema.word(["red", "green"])
        let expected: Schema = [
            "name": .text, "count": .maybe(.integer), "color": .maybe(color), "at": .time, "until": .maybe(.time),
            "state": color, "was": .maybe(color), "note": .optional(.text),
            "parts": [["share": .number, "sizes": [.integer]]],
            "totals": [:], "isLast": .boolean, "more": .optional(.boolean),
        ]
        #expect(JSONWriter.text(Schema.of(Merged<Sample, Extra>.self).write) == JSONWriter.text(expected.write))
    }
}
