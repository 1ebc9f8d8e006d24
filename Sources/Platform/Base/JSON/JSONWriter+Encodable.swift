extension JSONWriter {
    /// A value as the node's responses show it: properties in the order of their declaration, nil as `null`, and dictionaries sorted by key.
    public static func text(of value: some Encodable) -> String {
        let output = Output()
        do { try Position(output: output, depth: 0).write(value) } catch {
            assertionFailure("\(type(of: value)) cannot be encoded: \(error)")
            return "null"
        }
        output.close(to: 0)
        return output.writer.text
    }

    /// Writes a member whose value is written as by `text(of:)`.
    public mutating func field(_ name: String, encoding value: some Encodable) {
        key(name)
        self.value(json: Self.text(of: value))
    }
}

/// `Encodable` never says that a container has ended. So each stays open until something is written outside it.
private final class Output {
    var writer = JSONWriter()
    private var closingBrackets: [StaticString] = []

    /// Does nothing if the value at this depth has a container already, so that two values can share an object.
    func open(_ opening: StaticString, _ closing: StaticString, at depth: Int) {
        guard closingBrackets.count == depth else { return }
        writer.open(opening)
        closingBrackets.append(closing)
    }

    func close(to depth: Int) {
        while closingBrackets.count > depth { writer.close(closingBrackets.removeLast()) }
    }
}

/// Where the next value goes: after a key, or in an array.
private struct Position: Encoder, SingleValueEncodingContainer, UnkeyedEncodingContainer {
    let output: Output
    /// The number of containers around the value.
    let depth: Int

    var codingPath: [any CodingKey] { [] }
    var userInfo: [CodingUserInfoKey: Any] { [:] }
    var count: Int { 0 }

    /// Ends the previous element of an array.
    private var next: Position {
        output.close(to: depth)
        return self
    }

    func write(_ value: some Encodable) throws {
        guard let dictionary = value as? any SortedEncodable else { return try value.encode(to: self) }
        try dictionary.encodeSorted(to: self)
    }

    func container<Key>(keyedBy type: Key.Type) -> KeyedEncodingContainer<Key> {
        output.open("{", "}", at: depth)
        return KeyedEncodingContainer(Members(output: output, depth: depth + 1))
    }

    func unkeyedContainer() -> any UnkeyedEncodingContainer {
        output.open("[", "]", at: depth)
        return Position(output: output, depth: depth + 1)
    }

    func singleValueContainer() -> any SingleValueEncodingContainer { self }
    func nestedContainer<Key>(keyedBy type: Key.Type) -> KeyedEncodingContainer<Key> { next.container(keyedBy: type) }
    func nestedUnkeyedContainer() -> any UnkeyedEncodingContainer { next.unkeyedContainer() }
    func superEncoder() -> any Encoder { next }

    func encodeNil() { next.output.writer.value(json: "null") }
    func encode(_ value: String) { next.output.writer.value(value) }
    func encode(_ value: Bool) { next.output.writer.value(value) }
    func encode(_ value: Double) { next.output.writer.value(value) }
    func encode(_ value: Float) { encode(Double(value)) }
    func encode(_ value: some BinaryInteger & Encodable) { next.output.writer.value(json: value.description) }
    func encode(_ value: some Encodable) throws { try next.write(value) }
}

private struct Members<Key: CodingKey>: KeyedEncodingContainerProtocol {
    let output: Output
    let depth: Int

    var codingPath: [any CodingKey] { [] }

    private func position(after key: String) -> Position {
        output.close(to: depth)
        output.writer.key(key)
        return Position(output: output, depth: depth)
    }

    private func position(after key: Key) -> Position { position(after: key.stringValue) }

    func encodeNil(forKey key: Key) { position(after: key).encodeNil() }
    func encode(_ value: String, forKey key: Key) { position(after: key).encode(value) }
    func encode(_ value: Bool, forKey key: Key) { position(after: key).encode(value) }
    func encode(_ value: Int, forKey key: Key) { position(after: key).encode(value) }
    func encode(_ value: some Encodable, forKey key: Key) throws { try position(after: key).write(value) }

    // The standard library's versions of these leave nil out.
    func encodeIfPresent(_ value: String?, forKey key: Key) { position(after: key).output.writer.value(value) }
    func encodeIfPresent(_ value: Bool?, forKey key: Key) { position(after: key).output.writer.value(value) }
    func encodeIfPresent(_ value: Double?, forKey key: Key) { position(after: key).output.writer.value(value) }
    func encodeIfPresent(_ value: Int?, forKey key: Key) { position(after: key).output.writer.value(value) }
    func encodeIfPresent(_ value: UInt64?, forKey key: Key) { position(after: key).output.writer.value(value) }
    func encodeIfPresent(_ value: Int64?, forKey key: Key) throws { try encode(value, forKey: key) }
    func encodeIfPresent(_ value: (some Encodable)?, forKey key: Key) throws { try encode(value, forKey: key) }

    func nestedContainer<Inner>(keyedBy type: Inner.Type, forKey key: Key) -> KeyedEncodingContainer<Inner> {
        position(after: key).container(keyedBy: type)
    }

    func nestedUnkeyedContainer(forKey key: Key) -> any UnkeyedEncodingContainer { position(after: key).unkeyedContainer() }
    func superEncoder(forKey key: Key) -> any Encoder { position(after: key) }
    func superEncoder() -> any Encoder { position(after: "super") }
}

private protocol SortedEncodable {
    func encodeSorted(to position: Position) throws
}

extension Dictionary: SortedEncodable where Key == String, Value: Encodable {
    fileprivate func encodeSorted(to position: Position) throws {
        position.output.open("{", "}", at: position.depth)
        for (name, value) in sorted(by: { $0.key < $1.key }) {
            position.output.close(to: position.depth + 1)
            position.output.writer.key(name)
            try Position(output: position.output, depth: position.depth + 1).write(value)
        }
    }
}
