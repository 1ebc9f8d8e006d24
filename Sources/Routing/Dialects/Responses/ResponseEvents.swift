import Base

/// Writes the events of a response's stream, numbered from 0.
struct ResponseEvents {
    /// False: the answer is no stream, and nobody reads them.
    let areWanted: Bool
    private var bytes: [UInt8] = []
    private var next: Int64 = 0

    init(areWanted: Bool) { self.areWanted = areWanted }

    /// - Parameter item: which it is about; nil: the response, or an item that is in it whole.
    mutating func add(
        _ type: String, on item: ResponseItem? = nil, _ members: @autoclosure () -> KeyValuePairs<String, WireValue>
    ) {
        guard areWanted else { return }
        var head = [WirePair("type", .string("response.\(type)")), WirePair("sequence_number", .integer(next))]
        next += 1
        if let item { head += item.place }
        bytes += Array("event: response.\(type)\ndata: ".utf8)
        bytes += WireValue.dictionary(head + members().map { WirePair($0.key, $0.value) }).json
        bytes += Array("\n\n".utf8)
    }

    /// What was written since the last call.
    mutating func take() -> [UInt8] {
        defer { bytes.removeAll(keepingCapacity: true) }
        return bytes
    }
}
