/// Writes JSON (RFC 8259) incrementally and inserts commas automatically.
public struct JSONWriter: ~Copyable {
    private var buffer = TextBuffer()
    private var needsComma = false

    public init() {}

    public var text: String { buffer.text }

    private mutating func next() {
        if needsComma { buffer.append(byte: UInt8(ascii: ",")) }
        needsComma = true
    }

    public mutating func object(_ body: (inout JSONWriter) -> Void) {
        open("{")
        body(&self)
        close("}")
    }

    public mutating func array(_ body: (inout JSONWriter) -> Void) {
        open("[")
        body(&self)
        close("]")
    }

    mutating func open(_ bracket: StaticString) {
        next()
        buffer.append(bracket)
        needsComma = false
    }

    mutating func close(_ bracket: StaticString) {
        buffer.append(bracket)
        needsComma = true
    }

    public mutating func key(_ name: String) {
        value(name)
        buffer.append(byte: UInt8(ascii: ":"))
        needsComma = false
    }

    public mutating func value(_ string: String?) {
        guard let string else { return value(json: "null") }
        next()
        buffer.append(json: string)
    }

    public mutating func value(_ number: Int?) { value(json: number.map { String($0) } ?? "null") }

    public mutating func value(_ number: UInt64?) { value(json: number.map { String($0) } ?? "null") }

    /// Writes a number rounded to six decimals. Non-finite values become `null`.
    public mutating func value(_ number: Double?) { value(json: number.map(Self.number) ?? "null") }

    public static func number(_ number: Double) -> String {
        guard number.isFinite, number.magnitude < 1e15 else { return "null" }
        let rounded = (number * 1e6).rounded() / 1e6
        return rounded == rounded.rounded() ? String(Int64(rounded)) : String(rounded)
    }

    public mutating func value(_ truth: Bool?) { value(json: truth.map { String($0) } ?? "null") }

    /// - Parameter json: an encoded value, written verbatim.
    public mutating func value(json: String) {
        next()
        buffer.append(json)
    }

    public mutating func field(_ name: String, _ string: String?) {
        key(name)
        value(string)
    }

    public mutating func field(_ name: String, _ number: Int?) {
        key(name)
        value(number)
    }

    public mutating func field(_ name: String, _ number: UInt64?) {
        key(name)
        value(number)
    }

    public mutating func field(_ name: String, _ number: Double?) {
        key(name)
        value(number)
    }

    public mutating func field(_ name: String, _ truth: Bool?) {
        key(name)
        value(truth)
    }

    public mutating func field(_ name: String, _ strings: [String]) {
        key(name)
        array { writer in for string in strings { writer.value(string) } }
    }

    public static func object(_ body: (inout JSONWriter) -> Void) -> String {
        var writer = JSONWriter()
        writer.object(body)
        return writer.text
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
