/// Says what a property of a response holds, for `/openapi.json`. It is written and read like the property itself.
public protocol ResponseField: Codable, Sendable {
    associatedtype Value: Codable, Sendable

    var wrappedValue: Value { get }
    init(wrappedValue: Value)
}

extension ResponseField {
    public init(from decoder: any Decoder) throws {
        self.init(wrappedValue: try decoder.singleValueContainer().decode(Value.self))
    }

    public func encode(to encoder: any Encoder) throws {
        var container = encoder.singleValueContainer()
        try container.encode(wrappedValue)
    }
}

/// A time in RFC 3339 format.
@propertyWrapper
public struct Time<Value: Codable & Sendable & Equatable>: ResponseField, Equatable {
    public var wrappedValue: Value
    public init(wrappedValue: Value) { self.wrappedValue = wrappedValue }
}

/// The raw value of a case. It stays a string, so that a command can show a case that a later version has added.
@propertyWrapper
public struct OneOf<Cases: CaseIterable & RawRepresentable<String>>: ResponseField {
    public var wrappedValue: String
    public init(wrappedValue: String) { self.wrappedValue = wrappedValue }
}

@propertyWrapper
public struct OneOfOrNull<Cases: CaseIterable & RawRepresentable<String>>: ResponseField {
    public var wrappedValue: String?
    public init(wrappedValue: String?) { self.wrappedValue = wrappedValue }
}

/// A property that is left out if it is nil. Any other is written as `null`.
@propertyWrapper
public struct Omitted<Wrapped: Codable & Sendable>: ResponseField {
    public var wrappedValue: Wrapped?
    public init(wrappedValue: Wrapped?) { self.wrappedValue = wrappedValue }
}

// The compiler's `Codable` conformances pick these overloads. Without them, a wrapped optional would not count as optional.

extension KeyedDecodingContainer {
    public func decode<Field: ResponseField, Wrapped>(_ type: Field.Type, forKey key: Key) throws -> Field
    where Field.Value == Wrapped? {
        try decodeIfPresent(type, forKey: key) ?? Field(wrappedValue: nil)
    }
}

extension KeyedEncodingContainer {
    public mutating func encode(_ field: Time<String?>, forKey key: Key) throws {
        try encodeIfPresent(field.wrappedValue, forKey: key)
    }

    public mutating func encode<Wrapped>(_ field: Omitted<Wrapped>, forKey key: Key) throws {
        if let value = field.wrappedValue { try encode(value, forKey: key) }
    }
}

/// One object with the members of two types.
@dynamicMemberLookup
public struct Merged<First: Codable & Sendable, Second: Codable & Sendable>: Codable, Sendable {
    public let first: First
    public let second: Second

    public init(_ first: First, _ second: Second) {
        self.first = first
        self.second = second
    }

    public init(from decoder: any Decoder) throws {
        first = try decoder.singleValueContainer().decode(First.self)
        second = try decoder.singleValueContainer().decode(Second.self)
    }

    public func encode(to encoder: any Encoder) throws {
        try first.encode(to: encoder)
        try second.encode(to: encoder)
    }

    public subscript<Value>(dynamicMember path: KeyPath<First, Value>) -> Value { first[keyPath: path] }
    public subscript<Value>(dynamicMember path: KeyPath<Second, Value>) -> Value { second[keyPath: path] }
}
