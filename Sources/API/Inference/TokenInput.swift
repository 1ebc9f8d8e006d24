import APITypes
import Transport

/// Token numbers in place of an embedding's text. Any model takes another tokenizer's numbers for its own, and returns a meaningless vector.
enum TokenInput {
    /// The member by which a request states that its numbers are the model's own. No server gets it.
    private static let statement: StaticString = "native_tokens"

    /// - Parameter body: a valid request for embeddings.
    @inline(never)
    static func check(_ body: UnsafeRawBufferPointer) throws(APIError) {
        guard let request = JSONMembers(body, ["input", statement]), request.truth(statement) != true else { return }
        var hasNumbers = false
        request.forEach(in: "input") { item in
            if isNumberOrListOfNumbers(body[item]) { hasNumbers = true }
        }
        guard hasNumbers else { return }
        throw APIError(
            400, code: "token_input", parameter: "input",
            "the input is token numbers, which give meaningless vectors unless they are this model's own: send text "
                + "(in LangChain, set check_embedding_ctx_length=False), or add \"\(statement)\": true if they are")
    }

    private static func isNumberOrListOfNumbers(_ json: Slice<UnsafeRawBufferPointer>) -> Bool {
        let start = json.first { $0 != UInt8(ascii: "[") && $0 > UInt8(ascii: " ") }
        return start.map { $0 == UInt8(ascii: "-") || (UInt8(ascii: "0")...UInt8(ascii: "9")).contains($0) } ?? false
    }
}
