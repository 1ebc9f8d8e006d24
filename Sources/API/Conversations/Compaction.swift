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
            let name = "\(call.requestID.suffix(32))_"
            let compaction = try await self.replaceConversation(call, &draft, body) { (request) throws(APIError) in
                let items = InputItems.of(request["input"], name: name)
                guard !items.isEmpty else { throw .missingInput }
                return (Compaction.summaryRequest(request, items), Compaction(of: items, at: wallSeconds()))
            }
            draft.rewriters.append(compaction)
        }
    }
}

/// Converts a response that holds a summary into a compaction (platform.openai.com/docs/api-reference/responses/compact).
final class Compaction: ResponseRewriter {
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
        let parts = (response["output"]?.items ?? []).filter { $0["type"]?.text == "message" }.flatMap {
            $0["content"]?.items ?? []
        }
        let summary = parts.compactMap { $0["text"]?.text }.joined()
        let id = (response["id"]?.text ?? "").replacing("resp_", with: "")
        // Without a summary, return the conversation unchanged.
        let output =
            summary.isEmpty
            ? items.map { WireValue.literal($0.json) }
            : items.filter(\.isKept).map { WireValue.literal($0.json) } + [
                .members([
                    "id": .string("cmp_\(id)"), "type": .string("compaction"),
                    "encrypted_content": .string(Self.pack(summary)),
                ])
            ]
        return WireValue.members([
            "id": .string("resp_\(id)"), "object": .string("response.compaction"), "created_at": .integer(Int64(createdAt)),
            "output": .list(output), "usage": response["usage"] ?? .null,
        ]).json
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
