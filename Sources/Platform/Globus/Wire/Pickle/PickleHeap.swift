import Base

/// The objects of a pickle while it is parsed. Containers hold references, so a shared object is not copied, and later changes to it are visible
/// through every reference.
struct PickleHeap {
    typealias Reference = Int32

    enum Object {
        case scalar(WireValue)
        case list([Reference])
        case tuple([Reference])
        /// Alternating keys and values.
        case dictionary([Reference])
    }

    private(set) var objects: [Object] = []

    /// The limit on a pickle's size keeps the number of objects far below the range of a reference.
    mutating func add(_ object: Object) -> Reference {
        objects.append(object)
        return Reference(truncatingIfNeeded: objects.count - 1)
    }

    subscript(_ reference: Reference) -> Object { objects[Int(reference)] }

    func text(_ reference: Reference) -> String? {
        guard case .scalar(.string(let text)) = self[reference] else { return nil }
        return text
    }

    /// Appends to a list; false if the object is not a list.
    mutating func append(_ items: [Reference], to reference: Reference) -> Bool {
        guard case .list(var list) = objects[Int(reference)] else { return false }
        // Move the list out first, or each append would copy it.
        objects[Int(reference)] = .list([])
        list.append(contentsOf: items)
        objects[Int(reference)] = .list(list)
        return true
    }

    /// Adds keys and values to a dictionary; false if the object is not a dictionary.
    mutating func set(_ items: [Reference], in reference: Reference) -> Bool {
        guard case .dictionary(var entries) = objects[Int(reference)] else { return false }
        objects[Int(reference)] = .dictionary([])
        entries.append(contentsOf: items)
        objects[Int(reference)] = .dictionary(entries)
        return true
    }
}

/// Builds a value from a pickle heap. Each object is measured and built once, however often it is referenced. The expanded size is checked before
/// anything is built, because copying, comparing or printing the value visits every reference.
struct PickleBuilder {
    /// The expanded size of an object, including its parts.
    private struct Size {
        var items = 1
        var bytes = 0
        /// Nesting depth of containers.
        var height = 0
    }

    private enum State {
        case unvisited, visiting
        case measured(Size)
    }

    private let heap: PickleHeap
    private let limits: ParseLimits
    /// One for each object of the heap.
    private var states: [State]
    private var built: [WireValue?]

    static func build(
        _ root: PickleHeap.Reference, of heap: PickleHeap, limits: ParseLimits
    ) throws(WireError) -> WireValue {
        var builder = PickleBuilder(heap: heap, limits: limits)
        _ = try builder.measure(root, depth: 0)
        return try builder.value(root)
    }

    private init(heap: PickleHeap, limits: ParseLimits) {
        self.heap = heap
        self.limits = limits
        states = Array(repeating: .unvisited, count: heap.objects.count)
        built = Array(repeating: nil, count: heap.objects.count)
    }

    private mutating func measure(_ reference: PickleHeap.Reference, depth: Int) throws(WireError) -> Size {
        let parts: [PickleHeap.Reference]
        switch heap[reference] {
        case .scalar(.string(let text)): return try checked(Size(bytes: text.utf8.count), depth)
        case .scalar(.bytes(let bytes)): return try checked(Size(bytes: bytes.count), depth)
        case .scalar: return Size()
        case .list(let items), .tuple(let items), .dictionary(let items): parts = items
        }
        switch states[Int(reference)] {
        case .visiting: throw .unsupported("a pickle with a container that holds itself")
        case .measured(let size): return try checked(size, depth)
        case .unvisited: break
        }
        var size = Size(height: 1)
        _ = try checked(size, depth)
        states[Int(reference)] = .visiting
        for part in parts {
            let added = try measure(part, depth: depth + 1)
            size.items += added.items
            size.bytes += added.bytes
            size.height = max(size.height, added.height + 1)
            _ = try checked(size, depth)
        }
        states[Int(reference)] = .measured(size)
        return size
    }

    private func checked(_ size: Size, _ depth: Int) throws(WireError) -> Size {
        guard size.items <= limits.items else { throw .limit("a pickle with more than \(limits.items) values") }
        guard size.bytes <= limits.expandedBytes else {
            throw .limit("a pickle with strings of more than \(limits.expandedBytes) bytes")
        }
        guard depth + size.height <= limits.depth else { throw .limit("a pickle nested deeper than \(limits.depth)") }
        return size
    }

    private mutating func value(_ reference: PickleHeap.Reference) throws(WireError) -> WireValue {
        if case .scalar(let value) = heap[reference] { return value }
        if let value = built[Int(reference)] { return value }
        let value: WireValue
        switch heap[reference] {
        case .scalar(let scalar): value = scalar
        case .list(let items): value = .list(try values(items))
        case .tuple(let items): value = .tuple(try values(items))
        case .dictionary(let entries): value = .dictionary(try pairs(entries))
        }
        built[Int(reference)] = value
        return value
    }

    private mutating func values(_ items: [PickleHeap.Reference]) throws(WireError) -> [WireValue] {
        var values: [WireValue] = []
        values.reserveCapacity(items.count)
        for item in items { values.append(try value(item)) }
        return values
    }

    private mutating func pairs(_ entries: [PickleHeap.Reference]) throws(WireError) -> [WirePair] {
        var dictionary = WireDictionary()
        for index in stride(from: 0, to: entries.count - 1, by: 2) {
            try dictionary.set(try value(entries[index]), try value(entries[index + 1]))
        }
        return dictionary.pairs
    }
}
