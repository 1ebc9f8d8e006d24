import Base
import Gossip
import Selection

extension Schema {
    /// The schema of what `JSONWriter.text(of:)` writes for a type. It is found by noting what the type asks of a decoder.
    package static func of(_ type: (some Decodable).Type) -> Schema {
        do { return try SchemaRecorder.record(type).schema } catch {
            assertionFailure("\(type) has no schema: \(error)")
            return .anything
        }
    }

    /// An object with other schemas for some of its fields.
    package func replacing(_ replacements: [String: Schema]) -> Schema {
        guard case .object(let fields) = self else { return self }
        return .object(fields.map { name, schema in (name, replacements[name] ?? schema) })
    }

    /// The fields of both if both are objects, or else the other.
    fileprivate func merging(_ other: Schema) -> Schema {
        guard case .object(let fields) = self, case .object(let more) = other else { return other }
        return .object(fields + more)
    }
}

/// A type whose schema says more than its declaration shows.
package protocol SchemaRefining {
    static func refine(_ derived: Schema) -> Schema
}

extension Optional: SchemaRefining {
    package static func refine(_ derived: Schema) -> Schema { .maybe(derived) }
}

extension Time: SchemaRefining {
    package static func refine(_ derived: Schema) -> Schema { .time }
}

extension OneOf: SchemaRefining {
    package static func refine(_ derived: Schema) -> Schema { .enumeration(Cases.self) }
}

extension OneOfOrNull: SchemaRefining {
    package static func refine(_ derived: Schema) -> Schema { .enumeration(Cases.self) }
}

extension Omitted: SchemaRefining {
    package static func refine(_ derived: Schema) -> Schema {
        if case .maybe(let schema) = derived { .optional(schema) } else { derived }
    }
}

extension ProbeResults: SchemaRefining {
    package static func refine(_ derived: Schema) -> Schema {
        let counts = ProbeConversation.allCases.map { ($0.rawValue, Schema.optional(.integer)) }
        return derived.replacing(["promptTokens": .object(counts), "weights": .optional(.text)])
    }
}

extension WeightsEvidence: SchemaRefining {
    package static func refine(_ derived: Schema) -> Schema {
        [
            "digest": .optional(.text), "shape": .optional(.text), "vector": .optional(.text),
            "differingServers": .optional(.integer),
        ]
    }
}

extension Receipt.Seen: SchemaRefining {
    /// Stored receipts may have no `wait`.
    package static func refine(_ derived: Schema) -> Schema {
        derived.replacing(["wait": .optional(.of(ExpectedWait?.self))])
    }
}

/// A decoder that has every member, and one element in each array.
private final class SchemaRecorder: Decoder {
    struct NestedContainerError: Error {}

    var schema = Schema.anything
    var codingPath: [any CodingKey] { [] }
    var userInfo: [CodingUserInfoKey: Any] { [:] }

    /// - Returns: with the schema, any value of the type, which lets the decoding of the enclosing type go on.
    static func record<Value: Decodable>(_ type: Value.Type) throws -> (schema: Schema, value: Value) {
        if let (schema, example) = scalar(type), let value = example as? Value { return (schema, value) }
        let recorder = SchemaRecorder()
        let value = try Value(from: recorder)
        return ((type as? any SchemaRefining.Type)?.refine(recorder.schema) ?? recorder.schema, value)
    }

    private static func scalar(_ type: Any.Type) -> (Schema, example: Any)? {
        switch type {
        case is String.Type: return (.text, "")
        case is VectorSketch.Type: return VectorSketch(of: [1]).map { (.text, $0) }
        case is Bool.Type: return (.boolean, false)
        case is Double.Type: return (.number, 0.0)
        case let integer as any FixedWidthInteger.Type: return (.integer, integer.init())
        case let enumeration as any CaseIterable.Type:
            let cases = allCases(of: enumeration).compactMap { $0 as? any RawRepresentable<String> }
            return cases.first.map { (.word(cases.map { $0.rawValue }), $0) }
        default: return nil
        }
    }

    private static func allCases(of type: (some CaseIterable).Type) -> [Any] { Array(type.allCases) }

    func container<Key>(keyedBy type: Key.Type) -> KeyedDecodingContainer<Key> {
        schema = [:]
        return KeyedDecodingContainer(Members(recorder: self))
    }

    func unkeyedContainer() -> any UnkeyedDecodingContainer { Elements(recorder: self, describe: Schema.list) }

    /// `Merged` asks twice, and has the members of both values.
    func singleValueContainer() -> any SingleValueDecodingContainer { Elements(recorder: self, describe: schema.merging) }

    private struct Elements: UnkeyedDecodingContainer, SingleValueDecodingContainer {
        let recorder: SchemaRecorder
        /// Makes the container's schema from its element's.
        let describe: (Schema) -> Schema

        var codingPath: [any CodingKey] { [] }
        var count: Int? { 1 }
        var currentIndex: Int { isAtEnd ? 1 : 0 }
        var isAtEnd: Bool { if case .list = recorder.schema { true } else { false } }

        func decodeNil() -> Bool { false }

        func decode<Value: Decodable>(_ type: Value.Type) throws -> Value {
            let (schema, value) = try SchemaRecorder.record(type)
            recorder.schema = describe(schema)
            return value
        }

        func nestedContainer<Key>(keyedBy: Key.Type) throws -> KeyedDecodingContainer<Key> { throw NestedContainerError() }
        func nestedUnkeyedContainer() throws -> any UnkeyedDecodingContainer { throw NestedContainerError() }
        func superDecoder() throws -> any Decoder { throw NestedContainerError() }
    }

    private final class Members<Key: CodingKey>: KeyedDecodingContainerProtocol {
        private let recorder: SchemaRecorder
        private var nullable: Set<String> = []

        init(recorder: SchemaRecorder) { self.recorder = recorder }

        var codingPath: [any CodingKey] { [] }
        var allKeys: [Key] { [] }

        func contains(_ key: Key) -> Bool { true }

        /// `decodeIfPresent` asks this first.
        func decodeNil(forKey key: Key) -> Bool {
            nullable.insert(key.stringValue)
            return false
        }

        func decode<Value: Decodable>(_ type: Value.Type, forKey key: Key) throws -> Value {
            let (schema, value) = try SchemaRecorder.record(type)
            let isNullable = nullable.contains(key.stringValue) && !schema.isOptional
            recorder.schema = recorder.schema.merging([key.stringValue: isNullable ? .maybe(schema) : schema])
            return value
        }

        func nestedContainer<Inner>(keyedBy: Inner.Type, forKey: Key) throws -> KeyedDecodingContainer<Inner> {
            throw NestedContainerError()
        }

        func nestedUnkeyedContainer(forKey: Key) throws -> any UnkeyedDecodingContainer { throw NestedContainerError() }
        func superDecoder() throws -> any Decoder { throw NestedContainerError() }
        func superDecoder(forKey: Key) throws -> any Decoder { throw NestedContainerError() }
    }
}
