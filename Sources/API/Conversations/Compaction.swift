import APITypes
import Base
import Dialects
import LocalModels
import OperatingSystem

extension NodeAPI {
    /// `POST /v1/responses/compact`: asks the model to summarize a conversation.
    @inline(never)
    func compact(_ call: Call) async throws(APIError) {
        try await inferModified(call, .responses) { (draft, body) throws(APIError) in
            try await self.askForSummary(call, &draft, body, isTriggered: false)
        }
    }

    /// Replaces a request by one for a summary of its conversation.
    ///
    /// - Parameter isTriggered: whether it is an ordinary request with the item `compaction_trigger`, as Codex sends it.
    func askForSummary(_ call: Call, _ draft: inout InferenceDraft, _ body: UnsafeRawBufferPointer, isTriggered: Bool)
        async throws(APIError)
    {
        let name = "\(call.requestID.suffix(32))_"
        let rewriter = try await replaceConversation(call, &draft, body) {
            (request) throws(APIError) -> (WireValue, any ResponseRewriter) in
            let items = InputItems.of(request["input"], name: name).filter { $0["type"]?.text != Compaction.trigger }
            guard !items.isEmpty else { throw .missingInput }
            let summaryRequest = Compaction.summaryRequest(request, items)
            guard isTriggered else { return (summaryRequest, Compaction(of: items, at: wallSeconds())) }
            return (summaryRequest.with("stream", .bool(request["stream"]?.truth == true)), TriggeredCompaction())
        }
        draft.rewriters.append(rewriter)
    }
}

/// Converts a response that holds a summary into a compaction (platform.openai.com/docs/api-reference/responses/compact).
final class Compaction: ResponseRewriter {
    /// The type of the item that asks for a compaction.
    static let trigger = "compaction_trigger"

    /// The conversation's items as JSON, and whether each stays beside the summary.
    private let items: [(json: String, isKept: Bool)]
    let heldBytes: Int
    private let createdAt: UInt64

    /// - Parameters:
    ///   - items: the conversation.
    ///   - createdAt: seconds since 1970.
    init(of items: [WireValue], at createdAt: UInt64) {
        self.items = items.map { (WireJSON.buffer(of: $0).text, Self.isKept($0)) }
        heldBytes = self.items.reduce(0) { $0 + $1.json.utf8.count }
        self.createdAt = createdAt
    }

    /// A summary replaces neither the user's messages nor the items that configure later turns.
    private static func isKept(_ item: WireValue) -> Bool {
        item["role"]?.text == "user" || ["additional_tools", "configuration_update"].contains(item["type"]?.text)
    }

    private static let summaryPrompt = """
        Summarize this conversation, so that it can be continued from your summary alone. Keep what was asked for, what was decided and \
        why, what has been done, what is still to do, and every name, number and path that will be needed. Answer with the summary only.
        """

    /// A request for a summary of `items`, by the model and with the instructions of `request`.
    static func summaryRequest(_ request: WireValue, _ items: [WireValue]) -> WireValue {
        // The summary must be plain text, whatever format an update has set.
        let messages = items.filter { $0["type"]?.text != "configuration_update" }
        var pairs = [
            WirePair("model", request["model"] ?? .null),
            WirePair("input", .list(messages + InputItems.of(.string(summaryPrompt), name: "question"))),
            WirePair("store", .bool(false)),
        ]
        if let instructions = request["instructions"], !instructions.isNull {
            pairs.append(WirePair("instructions", instructions))
        }
        return .dictionary(pairs)
    }

    func workingMemory(for input: UnsafeRawBufferPointer) -> Int { WireJSON.workingMemory(for: input) + 2 * heldBytes }

    func rewrite(events: UnsafeRawBufferPointer, into output: inout [UInt8]) { output.append(contentsOf: events) }

    func rewrite(body: [UInt8], status: Int) -> [UInt8] {
        guard status == 200, let response = try? WireJSON.parse(body, limits: ParseLimits(bytes: body.count)),
            response["object"]?.text == "response"
        else { return body }
        let id = (response["id"]?.text ?? "").replacing("resp_", with: "")
        let summary = Self.item(for: response)
        // Without a summary, return the conversation unchanged.
        let kept = items.filter { $0.isKept || summary == nil }.map { WireValue.literal($0.json) }
        let output = kept + [summary].compactMap(\.self)
        return WireValue.members([
            "id": .string("resp_\(id)"), "object": .string("response.compaction"), "created_at": .integer(Int64(createdAt)),
            "output": .list(output), "usage": response["usage"] ?? .null,
        ]).json
    }

    /// The `compaction` item with a response's text; nil if it has none.
    static func item(for response: WireValue) -> WireValue? {
        let messages = (response["output"]?.items ?? []).filter { $0["type"]?.text == "message" }
        let summary = messages.flatMap { $0["content"]?.items ?? [] }.compactMap { $0["text"]?.text }.joined()
        guard !summary.isEmpty else { return nil }
        let id = (response["id"]?.text ?? "").replacing("resp_", with: "")
        return .members([
            "id": .string("cmp_\(id)"), "type": .string("compaction"), "encrypted_content": .string(pack(summary)),
        ])
    }

    // MARK: The summary in later requests

    /// Distinguishes MeshNode's summaries from other providers' opaque ones. Nothing is encrypted, since the summary belongs to the client.
    private static let summaryPrefix = "meshnode-summary:"

    private static func pack(_ summary: String) -> String { summaryPrefix + Base64.encode(Array(summary.utf8)) }

    /// A plain message, which every server understands, in place of a compaction item's `encrypted_content`; nil if no node created that.
    static func message(for content: String) -> [UInt8]? {
        guard content.hasPrefix(summaryPrefix),
            let data = Base64.decode(String(content.dropFirst(summaryPrefix.count)))
        else { return nil }
        return WireValue.members([
            "type": .string("message"), "role": .string("user"),
            "content": .string("Summary of the conversation so far:\n\n\(String(decoding: data, as: UTF8.self))"),
        ]).json
    }
}
