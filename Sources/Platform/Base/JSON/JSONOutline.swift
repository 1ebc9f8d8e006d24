/// Where the values of a valid JSON text are. One scan records it, and everything after that reads the text through it.
public struct JSONOutline: Sendable {
    /// One value. Offsets index the text.
    public struct Entry: Sendable {
        /// A member's name, inside its quotes. `nameStart` is 0 for any other value.
        var nameStart: UInt32 = 0
        var nameEnd: UInt32 = 0
        /// The size of the decoded name.
        var nameCount: UInt32 = 0
        var start: UInt32 = 0
        var end: UInt32 = 0
        /// The size of a string's decoded text.
        var decodedCount: UInt32 = 0
        /// The index after this value and all that are inside it.
        var next: UInt32 = 0

        public init() {}

        /// The entry of a member whose value is yet to come.
        public init(name: Range<Int>, decodedCount: Int) {
            nameStart = UInt32(name.lowerBound)
            nameEnd = UInt32(name.upperBound)
            nameCount = UInt32(decodedCount)
        }
    }

    public static let maxTextBytes = Int(UInt32.max)

    /// In the order in which the values begin, so that each is followed by those inside it.
    private(set) var entries: [Entry] = []
    /// The innermost array or object that has not ended. Until it does, its `next` is the index of the one around it.
    private var openIndex = 0
    private var longestScalarBytes = 0

    public init() {}

    // MARK: Recording

    /// How many values it has.
    public var count: Int { entries.count }

    public mutating func reserveCapacity(_ count: Int) { entries.reserveCapacity(count) }

    /// - Parameter range: with the quotes.
    public mutating func addString(_ entry: Entry, _ range: Range<Int>, decodedCount: Int) {
        var string = entry
        string.decodedCount = UInt32(decodedCount)
        add(string, range, next: entries.count + 1)
    }

    /// Adds a number, a Boolean or null.
    public mutating func addScalar(_ entry: Entry, _ range: Range<Int>) {
        longestScalarBytes = max(longestScalarBytes, range.count)
        add(entry, range, next: entries.count + 1)
    }

    /// Begins an array or an object.
    public mutating func open(_ entry: Entry, at start: Int) {
        add(entry, start..<start, next: openIndex)
        openIndex = entries.count - 1
    }

    public mutating func close(at end: Int) {
        let index = openIndex
        openIndex = Int(entries[index].next)
        entries[index].end = UInt32(end)
        entries[index].next = UInt32(entries.count)
    }

    @inline(__always)
    private mutating func add(_ named: Entry, _ range: Range<Int>, next: Int) {
        var entry = named
        entry.start = UInt32(range.lowerBound)
        entry.end = UInt32(range.upperBound)
        entry.next = UInt32(next)
        entries.append(entry)
    }

    // MARK: Reading

    /// Checks what `WireJSON.parse` would. The scan has limited the depth.
    public func check(_ limits: ParseLimits) throws(WireError) {
        guard entries.count <= limits.items else { throw .limit("JSON with more than \(limits.items) values") }
        guard longestScalarBytes <= limits.digits else { throw .limit("a number of more than \(limits.digits) digits") }
    }

    /// Gives access to the text's outermost value.
    ///
    /// - Parameters:
    ///   - text: the one that was scanned. It may have moved since.
    ///   - work: must not keep a slice, or a value that contains one. `WireValue.detached` is a copy that it may keep.
    public func withRoot<Value, Failure>(of text: UnsafeRawBufferPointer, _ work: (JSONSlice) throws(Failure) -> Value)
        throws(Failure) -> Value
    {
        precondition(entries[0].end <= text.count, "an outline of another text")
        let source = JSONSlice.Source(entries, text)
        defer { source.end() }
        return try work(JSONSlice(source: source, index: 0))
    }
}
