public import Base
import CLinux

/// Puts what the client's own node knows into the response objects that pass by, whoever made them: whether the response is kept, under
/// which name, and what it continues. Hands over what is to be kept before the client has it.
public final class ResponseRecorder: AnswerRewriter {
    /// nil: it is not kept.
    private let id: String?
    private let previous: String?
    private let keep: @Sendable (WireValue) async -> Bool
    /// The last word of the answer, until it is kept.
    private var last: (response: WireValue, event: WireValue?)?

    /// - Parameters:
    ///   - id: the name that it is kept under; nil: it is not.
    ///   - previous: the response that it continues.
    ///   - keep: takes the whole response; false: it could not be kept after all.
    public init(id: String?, previous: String?, keep: @escaping @Sendable (WireValue) async -> Bool) {
        self.id = id
        self.previous = previous
        self.keep = keep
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
            if id != nil, Self.isWhole(marked) {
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
        guard id != nil, Self.isWhole(marked) else { return marked.json }
        last = (marked, nil)
        return []
    }

    public func settle(_ output: inout [UInt8]) async {
        guard let (response, event) = last else { return }
        last = nil
        let told = await keep(response) ? response : response.with("store", .bool(false))
        output += event.map { Self.event($0, told) } ?? told.json
    }

    private func mark(_ response: WireValue) -> WireValue {
        let marked = response.with("store", .bool(id != nil && response["status"]?.text != "failed"))
            .with("previous_response_id", previous.map { .string($0) } ?? .null)
        return id.map { marked.with("id", .string($0)) } ?? marked
    }

    private static func event(_ root: WireValue, _ response: WireValue) -> [UInt8] {
        // What ends a line would end the event's name.
        let type = (root["type"]?.text ?? "").filter { !$0.isNewline }
        return Array("event: \(type)\ndata: ".utf8) + root.with("response", response).json + Array("\n\n".utf8)
    }

    private static func isWhole(_ response: WireValue) -> Bool {
        ["completed", "incomplete"].contains(response["status"]?.text)
    }

    /// Quotes inside strings are escaped, so this can only be a member: a few events of a stream are read.
    private static func holdsResponse(_ data: UnsafeRawBufferPointer) -> Bool {
        let mark: StaticString = "\"response\":"
        return memmem(data.baseAddress, data.count, mark.utf8Start, mark.utf8CodeUnitCount) != nil
    }
}
