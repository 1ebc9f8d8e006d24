import Base
import Transport

/// Stamps passing response objects, whichever server produced them, with what the entry node knows: whether the response is stored, its id and
/// those of its items, and the response it continues. Stores a response before the client receives it.
///
/// It edits JSON in place, because the last events of a response may be very large.
public final class ResponseRecorder: ResponseRewriter {
    /// The id to store the response under; nil if it is not stored.
    private let id: String?
    private let previous: String?
    private let save: (ArraySlice<UInt8>) async -> Bool
    /// The ids of the items that a stream has announced, as JSON, by their position in the output.
    private var itemIDs: [Int: [UInt8]] = [:]
    /// The output from the final response object on, held back until that is stored, and where the object and its `store` are.
    private var held: (bytes: [UInt8], response: Range<Int>, store: Range<Int>)?

    private static let responseMembers: [StaticString] = [
        "id", "object", "status", "store", "previous_response_id", "output",
    ]
    private static let maxAnnouncedItems = 10_000

    /// - Parameters:
    ///   - id: The id to store the response under; nil if it is not stored.
    ///   - previous: The response that it continues.
    ///   - save: Stores the complete response; returns false if that failed.
    public init(id: String?, previous: String?, save: @escaping (ArraySlice<UInt8>) async -> Bool) {
        self.id = id
        self.previous = previous
        self.save = save
    }

    public func workingMemory(for input: UnsafeRawBufferPointer) -> Int { input.count }

    public func rewrite(events bytes: UnsafeRawBufferPointer, into output: inout [UInt8]) {
        output.reserveCapacity(bytes.count + 1024)
        var events = EventData(bytes)
        while let event = events.next() {
            guard held == nil else {
                held?.bytes += event.bytes
                continue
            }
            // Quotes inside strings are escaped, so a match can only be a member's name.
            guard let data = event.data, id != nil || data.contains(text: "\"response\":"),
                let start = event.bytes.baseAddress,
                let offset = data.baseAddress.map({ $0 - start }),
                let root = JSONMembers(
                    event.bytes, in: offset..<offset + data.count, ["response", "item", "item_id", "output_index"])
            else {
                output += event.bytes
                continue
            }
            if let response = root.object("response", Self.responseMembers), !response.isEmpty {
                stamp(response, into: &output)
            } else {
                renamingItem(of: root).forEachPiece(of: event.bytes) { output += $0 }
            }
        }
    }

    public func rewrite(body: [UInt8], status: Int) -> [UInt8] {
        body.withUnsafeBytes { bytes in
            guard let response = JSONMembers(bytes, Self.responseMembers), response.text("object") == "response" else {
                return body
            }
            var output: [UInt8] = []
            stamp(response, into: &output)
            return output
        }
    }

    public var hasPendingWork: Bool { held != nil }

    public func finishPendingWork(_ output: inout [UInt8]) async {
        guard case (var bytes, let response, let store)? = held.take() else { return }
        if await !save(bytes[response]) { bytes.replaceSubrange(store, with: "false".utf8) }
        if output.isEmpty { output = bytes } else { output += bytes }
    }

    /// Writes the body or event that holds a response object.
    private func stamp(_ response: JSONMembers, into output: inout [UInt8]) {
        let status = response.text("status")
        var splices = [
            response.setting("store", to: "\(id != nil && status != "failed")".utf8),
            response.setting("previous_response_id", to: jsonQuoted(previous).utf8),
        ]
        guard let id else { return splices.inOrder.forEachPiece(of: response.bytes) { output += $0 } }
        splices.append(response.setting("id", to: jsonQuoted(id).utf8))
        var position = 0
        response.forEach(in: "output") { range in
            defer { position += 1 }
            guard let item = JSONMembers(response.bytes, in: range, ["id", "type"]) else { return }
            splices.append(item.setting("id", to: itemID(of: item, at: position, in: id)))
        }
        let stamped = splices.inOrder.applied(in: response.bytes)
        let range = response.range.lowerBound..<response.range.upperBound + stamped.count - response.bytes.count
        guard ["completed", "incomplete"].contains(status),
            let store = stamped.withUnsafeBytes({ JSONMembers($0, in: range, ["store"])?["store"]?.value })
        else { return output += stamped }
        held = (stamped, range, store)
    }

    private func renamingItem(of event: JSONMembers) -> [BodySplice] {
        guard let id, let position = event.integer("output_index"), position >= 0 else { return [] }
        if let item = event.object("item", ["id", "type"]) {
            let name = itemID(of: item, at: position, in: id)
            if position < Self.maxAnnouncedItems { itemIDs[position] = name }
            return [item.setting("id", to: name)]
        }
        guard event["item_id"] != nil, let name = itemIDs[position] else { return [] }
        return [event.setting("item_id", to: name)]
    }

    private func itemID(of item: JSONMembers, at position: Int, in response: String) -> [UInt8] {
        Array(jsonQuoted(StoredItemID(response: response, .output, position).text(type: item.text("type"))).utf8)
    }
}

/// The id of an item of a stored response: `msg_SITE_NODE_DIGITS_0`. It names the response, so that any node can resolve a reference to it.
public struct StoredItemID: Hashable, Sendable {
    public enum List: Sendable { case input, output }

    /// The response's id.
    public let response: String
    public let list: List
    public let position: Int

    private static let responsePrefix = "resp_"
    private static let inputMark = "in"
    private static let prefixes = [
        "message": "msg", "reasoning": "rs", "function_call": "fc", "function_call_output": "fco", "custom_tool_call": "ctc",
    ]

    public init(response: String, _ list: List, _ position: Int) {
        self.response = response
        self.list = list
        self.position = position
    }

    /// Fails if the text does not have this form.
    public init?(_ text: String) {
        let parts = text.split(separator: "_", maxSplits: 4, omittingEmptySubsequences: false)
        guard parts.count == 5 else { return nil }
        let isInput = parts[4].hasPrefix(Self.inputMark)
        guard let position = Int(parts[4].dropFirst(isInput ? Self.inputMark.count : 0)), position >= 0 else { return nil }
        self.init(response: Self.responsePrefix + parts[1...3].joined(separator: "_"), isInput ? .input : .output, position)
    }

    /// - Parameter type: The item's type.
    public func text(type: String?) -> String {
        let name = response.dropFirst(Self.responsePrefix.count)
        return "\(Self.prefixes[type ?? "message"] ?? "item")_\(name)_\(list == .input ? Self.inputMark : "")\(position)"
    }
}
