import Base

/// What one scan of a request's body has found: the fields that routing needs, and an outline by which it is validated and translated.
public final class OutlinedBody: Sendable {
    public let scan: Result<InferenceBody, JSONSyntaxError>
    /// Nil unless the body is a JSON object.
    public let outline: JSONOutline?
    private let reservation: Reservation?

    /// - Parameter memory: nil if the caller has limited the body's size.
    public init(_ bytes: UnsafeRawBufferPointer, charging memory: MemoryAccount?) throws(MemoryShortage) {
        guard bytes.count <= JSONOutline.maxTextBytes else {
            throw .request(needed: bytes.count, limit: JSONOutline.maxTextBytes)
        }
        reservation = memory.map(Reservation.init)
        var recorder = OutlineRecorder(textBytes: bytes.count, reservation)
        scan = Result { () throws(JSONSyntaxError) in try InferenceBody.scan(bytes, recorder: &recorder) }
        var isObject = true
        if case .failure = scan {
            // The scan stops at a field that it refuses, and another fault may have to be reported first.
            recorder = OutlineRecorder(textBytes: bytes.count, reservation)
            isObject = recorder.record(bytes)
        }
        if isObject, let shortage = recorder.shortage { throw shortage }
        outline = isObject ? recorder.outline : nil
    }

    /// The memory to reserve for deriving another body from this one, beside that of the outline.
    public func workingMemory(for root: JSONSlice) -> Int {
        guard root.range.count > MemoryAccount.freeBytes else { return 0 }
        return WireJSON.workingMemory(for: root) - (outline?.count ?? 0) * MemoryLayout<JSONOutline.Entry>.stride
    }
}

extension JSONOutline {
    /// Fails unless the text is a JSON object within the limits on values and digits. Its memory is not reserved.
    public init?(object text: UnsafeRawBufferPointer, limits: ParseLimits = .default) {
        guard text.count <= Self.maxTextBytes else { return nil }
        var recorder = OutlineRecorder(textBytes: text.count, nil)
        recorder.maxValues = limits.items
        guard recorder.record(text), recorder.isWhole, (try? recorder.outline.check(limits)) != nil else { return nil }
        self = recorder.outline
    }
}

/// Builds an outline from what a `JSONWalker` passes, as far as there is memory for it.
struct OutlineRecorder {
    private(set) var outline = JSONOutline()
    var maxValues = Int.max
    /// False once a value has found no room. Nothing more is then recorded.
    private(set) var isWhole = true
    private(set) var shortage: MemoryShortage?
    private let reservation: Reservation?
    /// For how many more values there is room.
    private var room = 0
    private let expectedValues: Int
    /// The name for the next value, if that is a member.
    private var pending = JSONOutline.Entry()

    /// An agent's turn has a value in about this many bytes.
    private static let bytesPerValue = 96
    private static let minValues = 24

    init(textBytes: Int, _ reservation: Reservation?) {
        self.reservation = reservation
        expectedValues = Self.minValues + textBytes / Self.bytesPerValue
    }

    /// - Returns: false unless the text is a JSON object.
    fileprivate mutating func record(_ text: UnsafeRawBufferPointer) -> Bool {
        guard let pointer = text.baseAddress?.assumingMemoryBound(to: UInt8.self) else { return false }
        return withUnsafeMutablePointer(to: &self) { recorder in
            var walker = JSONWalker(pointer: pointer, at: 0, end: text.count, recorder: recorder)
            walker.skipSpace()
            guard walker.kind == .object, (try? walker.value(depth: 0)) != nil else { return false }
            walker.skipSpace()
            return walker.at == text.count
        }
    }

    mutating func name(_ range: Range<Int>, escapeBytes: Int) {
        pending = JSONOutline.Entry(name: range, decodedCount: range.count &- escapeBytes)
    }

    /// - Parameter inside: the range without the quotes.
    mutating func string(_ inside: Range<Int>, escapeBytes: Int) {
        guard let entry = takeEntry() else { return }
        outline.addString(entry, inside.lowerBound &- 1..<inside.upperBound &+ 1, decodedCount: inside.count &- escapeBytes)
    }

    mutating func scalar(_ range: Range<Int>) {
        if let entry = takeEntry() { outline.addScalar(entry, range) }
    }

    mutating func open(at start: Int) {
        if let entry = takeEntry() { outline.open(entry, at: start) }
    }

    mutating func close(at end: Int) {
        if isWhole { outline.close(at: end) }
    }

    @inline(__always)
    private mutating func takeEntry() -> JSONOutline.Entry? {
        guard room > 0 || grow() else { return nil }
        room &-= 1
        defer { pending = JSONOutline.Entry() }
        return pending
    }

    @inline(never)
    private mutating func grow() -> Bool {
        isWhole = isWhole && outline.count < maxValues
        guard isWhole else { return false }
        let capacity = min(max(expectedValues, outline.count + outline.count / 2), maxValues)
        do { try reservation?.resize(to: capacity * MemoryLayout<JSONOutline.Entry>.stride) } catch {
            shortage = error
            isWhole = false
            return false
        }
        outline.reserveCapacity(capacity)
        room = capacity - outline.count
        return true
    }
}
