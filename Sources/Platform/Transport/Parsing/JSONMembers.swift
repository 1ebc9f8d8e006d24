import Base

/// Where some members of a JSON object are. It reads and edits large JSON in place, without the memory that parsed values take.
public struct JSONMembers {
    public struct Member {
        /// The whole value, of a string with its quotes.
        public let value: Range<Int>
        public let kind: JSONKind
        /// The offset of the name's opening quote.
        fileprivate let start: Int
    }

    /// The text that all ranges index.
    public private(set) var bytes: UnsafeRawBufferPointer
    /// The range of the object.
    public private(set) var range: Range<Int>
    /// One of the names that appears twice. Its last value counts.
    public private(set) var duplicate: String?
    private var found: [(name: StaticString, member: Member)] = []
    private var count = 0

    /// Fails unless the range holds a valid object.
    ///
    /// - Parameter names: the members to find.
    public init?(_ bytes: UnsafeRawBufferPointer, in range: Range<Int>? = nil, _ names: [StaticString]) {
        self.bytes = bytes
        self.range = range ?? 0..<bytes.count
        var finder = Finder(names: names, members: self)
        guard (try? JSONScanner.object(bytes, in: self.range, visitor: &finder)) != nil else { return nil }
        self = finder.members
    }

    /// The same for an object of an outlined text, which need not be scanned again.
    public init(_ bytes: UnsafeRawBufferPointer, _ object: JSONSlice, _ names: [StaticString]) {
        self.bytes = bytes
        range = object.range
        var finder = Finder(names: names, members: self)
        for member in object {
            guard let name = member.nameRange else { break }
            finder.field(key: name, value: member.range, kind: JSONKind(firstByte: member.firstByte))
        }
        self = finder.members
    }

    /// Whether the object has no members at all.
    public var isEmpty: Bool { count == 0 }

    /// The member of this name, even if it is null.
    public func member(_ name: StaticString) -> Member? { found.first { $0.name.isSame(as: name) }?.member }

    /// The member of this name, unless it is null.
    public subscript(_ name: StaticString) -> Member? { member(name).flatMap { $0.kind == .null ? nil : $0 } }

    /// A member's value as JSON, unless it is null.
    public func json(_ name: StaticString) -> UnsafeRawBufferPointer? {
        self[name].map { UnsafeRawBufferPointer(rebasing: bytes[$0.value]) }
    }

    /// A member's value if it is a string.
    public func text(_ name: StaticString) -> String? {
        guard let member = self[name], member.kind == .string else { return nil }
        return JSONScanner.text(bytes, in: member.value.dropFirst().dropLast())
    }

    /// A member's value if it is a Boolean.
    public func truth(_ name: StaticString) -> Bool? {
        guard let member = self[name], member.kind == .bool else { return nil }
        return bytes[member.value.lowerBound] == UInt8(ascii: "t")
    }

    /// A member's value if it is an integer.
    public func integer(_ name: StaticString) -> Int? {
        json(name).flatMap { $0.count <= 20 ? Int(String(decoding: $0, as: UTF8.self)) : nil }
    }

    /// Some members of a member that is an object.
    public func object(_ name: StaticString, _ names: [StaticString]) -> JSONMembers? {
        self[name].flatMap { JSONMembers(bytes, in: $0.value, names) }
    }

    /// Visits the elements of a member that is an array.
    public func forEach(in name: StaticString, _ visit: (Range<Int>) -> Void) {
        guard let member = self[name], member.kind == .array else { return }
        try? JSONScanner.array(bytes, in: member.value) { (element, _) throws(JSONSyntaxError) in visit(element) }
    }

    // MARK: Editing

    /// The edit that gives a member a value. The object must keep another member, and an empty one takes only one edit.
    public func setting(_ name: StaticString, to json: some Sequence<UInt8>) -> BodySplice {
        if let member = member(name) { return BodySplice(member.value, Array(json)) }
        let end = bytes[range].lastIndex(of: UInt8(ascii: "}")) ?? range.upperBound
        return BodySplice(end..<end, Array("\(count == 0 ? "" : ",")\"\(name)\":".utf8) + json)
    }

    /// The edit that removes a member and its comma; nil if there is no such member.
    public func removing(_ name: StaticString) -> BodySplice? {
        guard let member = member(name) else { return nil }
        let comma = UInt8(ascii: ",")
        if let before = bytes[range.lowerBound..<member.start].lastIndex(of: comma) {
            return BodySplice(before..<member.value.upperBound, [])
        }
        let after = bytes[member.value.upperBound..<range.upperBound].firstIndex(of: comma)
        return BodySplice(member.start..<(after.map { $0 + 1 } ?? member.value.upperBound), [])
    }

    private struct Finder: JSONFieldVisitor {
        let names: [StaticString]
        var members: JSONMembers

        mutating func field(key: Range<Int>, value: Range<Int>, kind: JSONKind) {
            members.count += 1
            guard let name = name(at: key) else { return }
            let member = Member(value: value, kind: kind, start: key.lowerBound - 1)
            guard let index = members.found.firstIndex(where: { $0.name.isSame(as: name) }) else {
                return members.found.append((name, member))
            }
            members.duplicate = name.description
            members.found[index].member = member
        }

        private func name(at key: Range<Int>) -> StaticString? {
            let written = members.bytes[key]
            guard written.contains(UInt8(ascii: "\\")) else { return names.first { $0.equals(written) } }
            let decoded = JSONScanner.text(members.bytes, in: key)
            return names.first { $0.equals(decoded.utf8) }
        }
    }
}

extension StaticString {
    fileprivate func equals(_ other: some Collection<UInt8>) -> Bool {
        other.count == utf8CodeUnitCount && withUTF8Buffer { $0.elementsEqual(other) }
    }

    fileprivate func isSame(as other: StaticString) -> Bool { other.withUTF8Buffer { equals($0) } }
}
