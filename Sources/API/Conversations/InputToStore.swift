import Base
import Dialects
import Routing
import Storage
import Transport

/// The input of an expanded body as items, each as it will stand in the requests that continue the response.
struct InputToStore {
    /// The scan of the body.
    let outlined: OutlinedBody
    private let body: GeneratedBody
    private let memory: MemoryAccount

    init(_ body: GeneratedBody, charging memory: MemoryAccount) async throws(MemoryShortage) {
        self.body = body
        self.memory = memory
        outlined = try await offLoop(.outlining(body.bytes.count)) { () throws(MemoryShortage) in
            try OutlinedBody(body.bytes, charging: memory)
        }
    }

    /// Stores a response with this input.
    ///
    /// - Returns: false if a limit of the store is in the way.
    func save(with response: StoredResponse, _ json: ArraySlice<UInt8>, in store: ResponseStore, now: UInt64) async throws
        -> Bool
    {
        let input = try await offLoop(.scanning(body.bytes.count)) { () throws(MemoryShortage) in try items() }
        defer { withExtendedLifetime((input, body)) {} }
        return try await store.save(response, json, input: BorrowedItems(input.items), now: now)
    }

    /// - Returns: also the memory that they point into, if it is not the body.
    private func items() throws(MemoryShortage) -> (items: [UnsafeRawBufferPointer], owner: GeneratedBody?) {
        guard let outline = outlined.outline else { return ([], nil) }
        let bytes = body.bytes
        return try outline.withRoot(of: bytes) { (request) throws(MemoryShortage) in
            guard let input = request["input"], input.isString || input.isArray else { return ([], nil) }
            if input.isString {
                let text = UnsafeRawBufferPointer(rebasing: bytes[input.range])
                let ends = [BodySplice(at: 0, ResponsesBody.messageStart), BodySplice(at: text.count, "}")]
                let message = try GeneratedBody(text, with: ends, charging: memory)
                return ([message.bytes], message)
            }
            // One item more than the store takes is enough for its refusal.
            return (input.prefix(ResponseStore.maxItems + 1).map { UnsafeRawBufferPointer(rebasing: bytes[$0.range]) }, nil)
        }
    }
}
