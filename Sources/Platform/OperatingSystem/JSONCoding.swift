import Base
import FoundationEssentials

/// Reads and writes `Codable` values as JSON bytes.
package enum JSONCoding {
    /// Returns nil if the bytes are not the JSON of such a value.
    package static func decode<Value: Decodable>(_ type: Value.Type, _ bytes: some Sequence<UInt8>) -> Value? {
        try? JSONDecoder().decode(type, from: Data(bytes))
    }

    /// Compact JSON with sorted keys, so that equal values have equal bytes. Returns nil if JSON cannot represent the value.
    package static func encode(_ value: some Encodable) -> [UInt8]? {
        let encoder = JSONEncoder()
        encoder.outputFormatting = [.sortedKeys, .withoutEscapingSlashes]
        return (try? encoder.encode(value)).map { Array($0) }
    }

    /// The key of any member, for objects whose names are not fixed.
    package struct Key: CodingKey {
        package let stringValue: String
        package var intValue: Int? { nil }

        package init(stringValue: String) { self.stringValue = stringValue }
        package init?(intValue: Int) { nil }
    }
}

extension JSONWriter {
    /// The JSON that `body` writes.
    package static func text(_ body: (inout JSONWriter) -> Void) -> String {
        var writer = JSONWriter()
        body(&writer)
        return writer.text
    }

    /// Writes a member whose value is an object.
    package mutating func object(_ name: String, _ body: (inout JSONWriter) -> Void) {
        key(name)
        object(body)
    }

    /// Writes a member whose value is an array.
    package mutating func array(_ name: String, _ body: (inout JSONWriter) -> Void) {
        key(name)
        array(body)
    }

    /// Writes a member whose value is an array with one object for each item.
    package mutating func objects<Item>(
        _ name: String, _ items: some Sequence<Item>, _ body: (inout JSONWriter, Item) -> Void
    ) {
        array(name) { list in for item in items { list.object { body(&$0, item) } } }
    }

    /// Writes a member whose value is an array of strings, or null.
    package mutating func field(_ name: String, orNull strings: [String]?) {
        if let strings { field(name, strings) } else { field(name, nil as String?) }
    }
}
