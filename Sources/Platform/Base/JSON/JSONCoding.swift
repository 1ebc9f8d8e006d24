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
