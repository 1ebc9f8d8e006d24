import Base

/// Reads pickles of plain data (protocols 2 to 5) and nothing else. No opcode that names a class or calls anything is executed, so no input can
/// run code.
///
/// Containers enter the memo before they are filled and may be referenced again anywhere, so values are first collected in a `PickleHeap`.
/// `PickleBuilder` then measures and builds the result.
struct PickleReader {
    let bytes: [UInt8]
    let limits: ParseLimits
    var position = 0
    var heap = PickleHeap()
    var stack: [PickleHeap.Reference] = []
    /// The stack depth at each MARK.
    private var marks: [Int] = []
    private var memo: [UInt32: PickleHeap.Reference] = [:]

    static func read(_ bytes: [UInt8], limits: ParseLimits = .default) throws(WireError) -> WireValue {
        guard bytes.count <= limits.bytes else {
            throw .limit("a pickle of \(bytes.count) bytes; at most \(limits.bytes) are read")
        }
        var reader = PickleReader(bytes: bytes, limits: limits)
        let root = try reader.run()
        return try PickleBuilder.build(root, of: reader.heap, limits: limits)
    }

    private init(bytes: [UInt8], limits: ParseLimits) {
        self.bytes = bytes
        self.limits = limits
    }

    private mutating func run() throws(WireError) -> PickleHeap.Reference {
        while true {
            let opcode = try byte()
            if opcode == PickleOpcode.stop {
                guard stack.count == 1, marks.isEmpty else { throw malformed("STOP with other than one value on the stack") }
                return stack[0]
            }
            if try structural(opcode) { continue }
            if try container(opcode) { continue }
            guard let scalar = try scalar(opcode) else { throw refusal(of: opcode) }
            try pushNew(.scalar(scalar))
        }
    }

    func malformed(_ reason: String) -> WireError { .malformed("not a pickle at byte \(position): \(reason)") }

    /// Executes a framing, memo or stack opcode; false for any other opcode.
    private mutating func structural(_ opcode: UInt8) throws(WireError) -> Bool {
        switch opcode {
        case PickleOpcode.proto:
            let version = try byte()
            guard version <= 5 else { throw .unsupported("a pickle of protocol \(version); up to 5 are read") }
        case PickleOpcode.frame:
            let count = try length(byteCount: 8)
            guard count <= bytes.count - position else { throw malformed("a frame is longer than the remaining input") }
        case PickleOpcode.memoize: try memoize(UInt32(truncatingIfNeeded: memo.count))
        case PickleOpcode.binPut: try memoize(UInt32(try littleEndian(1)))
        case PickleOpcode.longBinPut: try memoize(UInt32(try littleEndian(4)))
        case PickleOpcode.binGet: try pushMemoized(UInt32(try littleEndian(1)))
        case PickleOpcode.longBinGet: try pushMemoized(UInt32(try littleEndian(4)))
        case PickleOpcode.mark:
            guard marks.count < limits.items else { throw .limit("a pickle with more than \(limits.items) marks") }
            marks.append(stack.count)
        case PickleOpcode.pop:
            // Directly after a mark, POP removes the mark.
            if marks.last == stack.count { marks.removeLast() } else { _ = try pop() }
        default: return false
        }
        return true
    }

    /// Creates and pushes a value. It counts toward the limit even if it is dropped later, because it still takes memory.
    mutating func pushNew(_ object: PickleHeap.Object) throws(WireError) {
        guard heap.objects.count < limits.items else { throw .limit("a pickle with more than \(limits.items) values") }
        try push(heap.add(object))
    }

    mutating func push(_ reference: PickleHeap.Reference) throws(WireError) {
        guard stack.count < limits.items else { throw .limit("a pickle with more than \(limits.items) values") }
        stack.append(reference)
    }

    /// Pops the top value, which must lie above the last mark.
    mutating func pop() throws(WireError) -> PickleHeap.Reference {
        guard stack.count > (marks.last ?? 0), let top = stack.popLast() else {
            throw malformed("a value is missing on the stack")
        }
        return top
    }

    /// The top value, without popping it.
    func top() throws(WireError) -> PickleHeap.Reference {
        guard stack.count > (marks.last ?? 0), let top = stack.last else {
            throw malformed("a value is missing on the stack")
        }
        return top
    }

    /// Pops everything above the last mark, and the mark itself.
    mutating func popToMark() throws(WireError) -> [PickleHeap.Reference] {
        guard let mark = marks.popLast() else { throw malformed("a mark is missing") }
        let items = Array(stack[mark...])
        stack.removeSubrange(mark...)
        return items
    }

    private mutating func memoize(_ index: UInt32) throws(WireError) {
        memo[index] = try top()
        guard memo.count <= limits.memoEntries else {
            throw .limit("a pickle whose memo has more than \(limits.memoEntries) entries")
        }
    }

    private mutating func pushMemoized(_ index: UInt32) throws(WireError) {
        guard let reference = memo[index] else { throw malformed("the memo has no entry \(index)") }
        try push(reference)
    }
}

extension PickleReader {
    private var truncated: WireError { malformed("it ends too early") }

    mutating func byte() throws(WireError) -> UInt8 {
        guard position < bytes.count else { throw truncated }
        defer { position += 1 }
        return bytes[position]
    }

    mutating func take(_ count: Int) throws(WireError) -> ArraySlice<UInt8> {
        guard count <= bytes.count - position else { throw truncated }
        defer { position += count }
        return bytes[position..<position + count]
    }

    /// - Parameter byteCount: at most 8.
    mutating func littleEndian(_ byteCount: Int) throws(WireError) -> UInt64 {
        try take(byteCount).reversed().reduce(0) { $0 << 8 | UInt64($1) }
    }

    /// Reads a length. One that exceeds the input size is rejected, including 8-byte values that overflow `Int`.
    mutating func length(byteCount: Int) throws(WireError) -> Int {
        let length = try littleEndian(byteCount)
        guard length <= UInt64(bytes.count) else { throw truncated }
        return Int(length)
    }

    /// Executes an opcode that pushes one scalar value; nil for any other opcode.
    mutating func scalar(_ opcode: UInt8) throws(WireError) -> WireValue? {
        switch opcode {
        case PickleOpcode.none: return .null
        case PickleOpcode.newTrue: return .bool(true)
        case PickleOpcode.newFalse: return .bool(false)
        case PickleOpcode.binInt1: return .integer(Int64(try littleEndian(1)))
        case PickleOpcode.binInt2: return .integer(Int64(try littleEndian(2)))
        case PickleOpcode.binInt: return .integer(Int64(Int32(truncatingIfNeeded: try littleEndian(4))))
        case PickleOpcode.long1: return try integer(try length(byteCount: 1))
        case PickleOpcode.long4: return try integer(try length(byteCount: 4))
        case PickleOpcode.binFloat:
            let value = Double(bitPattern: try take(8).reduce(0) { $0 << 8 | UInt64($1) })
            // Non-finite values become null, as in JSON results, so that the site's choice of serializer makes no difference.
            return value.isFinite ? .double(value) : .null
        case PickleOpcode.shortBinUnicode: return try string(1)
        case PickleOpcode.binUnicode: return try string(4)
        case PickleOpcode.binUnicode8: return try string(8)
        case PickleOpcode.shortBinBytes: return .bytes(Array(try take(try length(byteCount: 1))))
        case PickleOpcode.binBytes: return .bytes(Array(try take(try length(byteCount: 4))))
        case PickleOpcode.binBytes8: return .bytes(Array(try take(try length(byteCount: 8))))
        default: return nil
        }
    }

    private mutating func string(_ lengthBytes: Int) throws(WireError) -> WireValue {
        let count = try length(byteCount: lengthBytes)
        guard let text = WireText.decode(try take(count)) else { throw malformed("the preceding string is not UTF-8") }
        return .string(text)
    }

    /// Reads a little-endian two's complement integer; zero bytes mean 0.
    private mutating func integer(_ byteCount: Int) throws(WireError) -> WireValue {
        // A byte is 2.41 decimal digits; the exact count is checked on the text.
        guard byteCount <= limits.digits / 2 else { throw .limit("an integer of more than \(limits.digits) digits") }
        let digits = DecimalText.of(littleEndian: Array(try take(byteCount)))
        guard digits.utf8.count <= limits.digits else { throw .limit("an integer of more than \(limits.digits) digits") }
        return Int64(digits).map { .integer($0) } ?? .largeInteger(digits)
    }
}

/// Formats integers of any size as decimal text.
enum DecimalText {
    private static let chunk: UInt64 = 1_000_000_000

    /// - Parameter littleEndian: Two's complement bytes. The cost is quadratic in their length.
    static func of(littleEndian bytes: [UInt8]) -> String {
        guard let last = bytes.last else { return "0" }
        let isNegative = last & 0x80 != 0
        var magnitude = bytes
        if isNegative {
            var carry = true
            for index in magnitude.indices {
                let inverted = ~magnitude[index]
                magnitude[index] = carry ? inverted &+ 1 : inverted
                carry = carry && magnitude[index] == 0
            }
        }
        // Limbs of 32 bits, the highest first.
        var limbs: [UInt32] = []
        for start in stride(from: 0, to: magnitude.count, by: 4) {
            let part = magnitude[start..<min(start + 4, magnitude.count)]
            limbs.append(part.reversed().reduce(0) { $0 << 8 | UInt32($1) })
        }
        limbs.reverse()
        var chunks: [UInt64] = []
        var highest = 0
        while highest < limbs.count {
            var remainder: UInt64 = 0
            for index in highest..<limbs.count {
                let dividend = remainder << 32 | UInt64(limbs[index])
                limbs[index] = UInt32(truncatingIfNeeded: dividend / chunk)
                remainder = dividend % chunk
            }
            chunks.append(remainder)
            while highest < limbs.count, limbs[highest] == 0 { highest += 1 }
        }
        while chunks.count > 1, chunks.last == 0 { chunks.removeLast() }
        var text = isNegative ? "-" : ""
        for (index, value) in chunks.reversed().enumerated() {
            let digits = String(value)
            text += (index == 0 ? "" : String(repeating: "0", count: 9 - digits.utf8.count)) + digits
        }
        return text
    }
}

extension PickleReader {
    /// Executes an opcode that creates or fills a container; false for any other opcode.
    mutating func container(_ opcode: UInt8) throws(WireError) -> Bool {
        switch opcode {
        case PickleOpcode.emptyList: try pushNew(.list([]))
        case PickleOpcode.emptyDictionary: try pushNew(.dictionary([]))
        case PickleOpcode.emptyTuple: try pushNew(.tuple([]))
        case PickleOpcode.append:
            let item = try pop()
            try append([item])
        case PickleOpcode.appends: try append(try popToMark())
        case PickleOpcode.setItem:
            let value = try pop()
            let key = try pop()
            try set([key, value])
        case PickleOpcode.setItems: try set(try popToMark())
        case PickleOpcode.tuple1: try tuple(1)
        case PickleOpcode.tuple2: try tuple(2)
        case PickleOpcode.tuple3: try tuple(3)
        case PickleOpcode.tuple:
            let items = try popToMark()
            try pushNew(.tuple(items))
        default: return false
        }
        return true
    }

    private mutating func append(_ items: [PickleHeap.Reference]) throws(WireError) {
        guard heap.append(items, to: try top()) else { throw malformed("an append to a value that is not a list") }
    }

    private mutating func set(_ items: [PickleHeap.Reference]) throws(WireError) {
        guard items.count.isMultiple(of: 2) else { throw malformed("a key without a value") }
        guard heap.set(items, in: try top()) else { throw malformed("an item set in a value that is not a dictionary") }
    }

    private mutating func tuple(_ count: Int) throws(WireError) {
        var items: [PickleHeap.Reference] = []
        for _ in 0..<count { items.append(try pop()) }
        try pushNew(.tuple(items.reversed()))
    }

    /// The error for a rejected opcode: its name, and the class it refers to if that can be read.
    func refusal(of opcode: UInt8) -> WireError {
        guard let name = PickleOpcode.refused[opcode] else {
            return malformed("no opcode has the number \(opcode)")
        }
        let place = "the opcode \(name) at byte \(position - 1)"
        guard let className = className(opcode) else {
            return .unsupported("a pickle with more than plain data: \(place)")
        }
        return .unsupported("a pickle with an object of \(className): \(place)")
    }

    private func className(_ opcode: UInt8) -> String? {
        switch opcode {
        case PickleOpcode.global, PickleOpcode.instance:
            // Two lines of text follow: the module and the name in it.
            let lines = bytes[position...].prefix(512).split(separator: 0x0A, maxSplits: 2, omittingEmptySubsequences: false)
            guard lines.count == 3 else { return nil }
            return printable(lines[0], limit: 80) + "." + printable(lines[1], limit: 80)
        case PickleOpcode.stackGlobal:
            guard stack.count >= 2, let module = heap.text(stack[stack.count - 2]),
                let name = heap.text(stack[stack.count - 1])
            else { return nil }
            return printable(module.utf8, limit: 80) + "." + printable(name.utf8, limit: 80)
        default: return nil
        }
    }
}

/// The opcodes of pickle protocols 0 to 5 (PEP 307, PEP 3154, PEP 574).
enum PickleOpcode {
    static let proto: UInt8 = 0x80
    static let frame: UInt8 = 0x95
    static let stop: UInt8 = 0x2E
    static let memoize: UInt8 = 0x94
    static let binPut: UInt8 = 0x71
    static let longBinPut: UInt8 = 0x72
    static let binGet: UInt8 = 0x68
    static let longBinGet: UInt8 = 0x6A
    static let mark: UInt8 = 0x28
    static let pop: UInt8 = 0x30
    static let none: UInt8 = 0x4E
    static let newTrue: UInt8 = 0x88
    static let newFalse: UInt8 = 0x89
    static let binInt1: UInt8 = 0x4B
    static let binInt2: UInt8 = 0x4D
    static let binInt: UInt8 = 0x4A
    static let long1: UInt8 = 0x8A
    static let long4: UInt8 = 0x8B
    static let binFloat: UInt8 = 0x47
    static let shortBinUnicode: UInt8 = 0x8C
    static let binUnicode: UInt8 = 0x58
    static let binUnicode8: UInt8 = 0x8D
    static let shortBinBytes: UInt8 = 0x43
    static let binBytes: UInt8 = 0x42
    static let binBytes8: UInt8 = 0x8E
    static let emptyList: UInt8 = 0x5D
    static let append: UInt8 = 0x61
    static let appends: UInt8 = 0x65
    static let emptyDictionary: UInt8 = 0x7D
    static let setItem: UInt8 = 0x73
    static let setItems: UInt8 = 0x75
    static let emptyTuple: UInt8 = 0x29
    static let tuple1: UInt8 = 0x85
    static let tuple2: UInt8 = 0x86
    static let tuple3: UInt8 = 0x87
    static let tuple: UInt8 = 0x74

    static let global: UInt8 = 0x63
    static let instance: UInt8 = 0x69
    static let stackGlobal: UInt8 = 0x93

    /// Names of the rejected opcodes: they build objects, call functions, refer to external things, or belong to protocols that no worker writes
    /// any more.
    static let refused: [UInt8: String] = [
        0x63: "GLOBAL", 0x69: "INST", 0x93: "STACK_GLOBAL", 0x52: "REDUCE", 0x62: "BUILD", 0x6F: "OBJ", 0x81: "NEWOBJ",
        0x92: "NEWOBJ_EX", 0x50: "PERSID", 0x51: "BINPERSID", 0x82: "EXT1", 0x83: "EXT2", 0x84: "EXT4", 0x8F: "EMPTY_SET",
        0x90: "ADDITEMS", 0x91: "FROZENSET", 0x96: "BYTEARRAY8", 0x97: "NEXT_BUFFER", 0x98: "READONLY_BUFFER", 0x49: "INT",
        0x4C: "LONG", 0x46: "FLOAT", 0x53: "STRING", 0x54: "BINSTRING", 0x55: "SHORT_BINSTRING", 0x56: "UNICODE",
        0x6C: "LIST", 0x64: "DICT", 0x67: "GET", 0x70: "PUT", 0x31: "POP_MARK", 0x32: "DUP",
    ]
}
