import Base

/// Stamps passing response objects, whichever server produced them, with what the entry node knows: whether the response is stored, its id, and
/// the response it continues. Stores a response before the client receives it.
public final class ResponseRecorder: ResponseRewriter {
    /// The id to store the response under; nil if it is not stored.
    private let id: String?
    private let previous: String?
    private let save: @Sendable (WireValue) async -> Bool
    /// The final response object, held back until it is stored.
    private var last: (response: WireValue, event: WireValue?)?

    /// - Parameters:
    ///   - id: The id to store the response under; nil if it is not stored.
    ///   - previous: The response that it continues.
    ///   - save: Stores the complete response; returns false if that failed.
    public init(id: String?, previous: String?, save: @escaping @Sendable (WireValue) async -> Bool) {
        self.id = id
        self.previous = previous
        self.save = save
    }

    public func rewrite(events bytes: UnsafeRawBufferPointer, into output: inout [UInt8]) {
        var events = EventData(bytes)
        while let event = events.next() {
            guard let data = event.data, Self.holdsResponse(data), let root = try? WireJSON.parse(Array(data)),
                let response = root["response"], response.pairs != nil
            else {
                output.append(contentsOf: event.bytes)
                continue
            }
            let marked = mark(response)
            if id != nil, Self.isComplete(marked) {
                last = (marked, root)
            } else {
                output += Self.event(root, marked)
            }
        }
    }

    public func rewrite(body: [UInt8], status: Int) -> [UInt8] {
        var limits = ParseLimits()
        limits.bytes = body.count
        guard let response = try? WireJSON.parse(body, limits: limits), response["object"]?.text == "response" else {
            return body
        }
        let marked = mark(response)
        guard id != nil, Self.isComplete(marked) else { return marked.json }
        last = (marked, nil)
        return []
    }

    public func finishPendingWork(_ output: inout [UInt8]) async {
        guard let (response, event) = last else { return }
        last = nil
        let finalResponse = await save(response) ? response : response.with("store", .bool(false))
        output += event.map { Self.event($0, finalResponse) } ?? finalResponse.json
    }

    private func mark(_ response: WireValue) -> WireValue {
        let marked = response.with("store", .bool(id != nil && response["status"]?.text != "failed"))
            .with("previous_response_id", previous.map { .string($0) } ?? .null)
        return id.map { marked.with("id", .string($0)) } ?? marked
    }

    private static func event(_ root: WireValue, _ response: WireValue) -> [UInt8] {
        // A newline would terminate the event's name.
        let type = (root["type"]?.text ?? "").filter { !$0.isNewline }
        return Array("event: \(type)\ndata: ".utf8) + root.with("response", response).json + Array("\n\n".utf8)
    }

    private static func isComplete(_ response: WireValue) -> Bool {
        ["completed", "incomplete"].contains(response["status"]?.text)
    }

    /// A quick filter, so that only a few events are parsed. Quotes inside strings are escaped, so a match can only be a member name.
    private static func holdsResponse(_ data: UnsafeRawBufferPointer) -> Bool { data.contains(text: "\"response\":") }
}
