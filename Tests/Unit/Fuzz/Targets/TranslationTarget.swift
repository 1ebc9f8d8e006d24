import Base
import Transport

@testable import Dialects

/// Translates the input, as a request of each API, for a server that needs no fallback and for one that needs all.
enum TranslationTarget {
    private static let servers = [
        ServerTraits(contextTokens: 16_384), ServerTraits(prefix: .lastMessage, fallbacks: Fallbacks(rawValue: .max)),
    ]

    static func run(_ input: [UInt8]) throws {
        // The entry node has scanned each request that is translated.
        try input.withExactCopy { bytes in
            let body = try OutlinedBody(bytes, charging: nil)
            guard (try? body.scan.get()) != nil, let root = try? WireJSON.parse(input) else { return }
            try require(body.outline, "an accepted body has an outline").withRoot(of: bytes) { try compare($0, with: root) }
        }
    }

    /// - Parameter root: the same request, parsed.
    private static func compare(_ request: JSONSlice, with root: WireValue) throws {
        let copied = request.value
        try check(copied == root, "slices have the parsed values")
        for kind in [TranslatableRequest.message, .tokenCount, .response] {
            guard (try? UnsupportedFields.check(request, kind)) != nil else { continue }
            try check(NativeSchema.accepts(copied, kind), equals: NativeSchema.accepts(root, kind), "the route is the same")
            for server in servers {
                let decoded = try? Translation.of(root, kind, requestID: "req_1", server)
                let translation = try? Translation.of(copied, kind, requestID: "req_1", server)
                try check((translation == nil) == (decoded == nil), "slices change no refusal")
                guard let translation, let decoded else { continue }
                let sent = WireJSON.copy(of: translation.chat).bytes
                try check(
                    (try? WireJSON.parse(sent)) == (try? WireJSON.parse(decoded.chat.json)),
                    "slices change no value")
                try check(!sent.contains(0x0A) && !sent.contains(0x0D), "a copy has no line breaks")
                try check(
                    sent.withExactCopy { try? InferenceBody.scan($0) }.map { !$0.stream || $0.includeUsage } != false,
                    "the body needs no edit for its usage")
                try checkChat(translation.chat, of: root, kind)
                if kind != .tokenCount { try checkResponse(to: translation, of: root, kind) }
            }
        }
    }

    private static func checkChat(_ chat: WireValue, of request: WireValue, _ kind: TranslatableRequest) throws {
        let written = try? WireJSON.parseStrictly(chat.json, depthLimit: ParseLimits.default.depth)
        try check(written != nil, "the translation is JSON in which no name appears twice")
        try check(chat["model"]?.text, equals: request["model"]?.text, "the model stays")
        let isStreamed = kind != .tokenCount && request["stream"]?.truth == true
        try check(chat["stream"]?.truth ?? false, equals: isStreamed, "the server streams when the client expects it")
        try check(!isStreamed || chat["stream_options"]?["include_usage"]?.truth == true, "a stream reports its usage")

        let messages = try require(chat["messages"]?.items, "there are messages")
        let laterRoles = Set(messages.dropFirst().map { $0["role"]?.text })
        try check(laterRoles.isSubset(of: ["user", "assistant", "tool"]), "only the first is a system message")
        for call in messages.flatMap({ $0["tool_calls"]?.items ?? [] }) {
            let arguments = try? WireJSON.parse(call["function"]?["arguments"]?.text ?? "")
            try check(arguments?.pairs != nil, "a call's arguments are a JSON object")
        }
        let translated = messages.flatMap(texts).map { Array($0.utf8) }
        let turns = request[kind == .response ? "input" : "messages"]?.items ?? []
        for turn in turns where turn["role"]?.text == "user" && turn["type"]?.text ?? "message" == "message" {
            for text in texts(of: turn) where !text.isEmpty {
                try check(translated.contains { $0.includes(text) }, "the model sees each text of the user")
            }
        }
    }

    private static func texts(of message: WireValue) -> [String] {
        guard let parts = message["content"]?.items else { return [message["content"]?.text ?? ""] }
        return parts.filter { ["text", "input_text"].contains($0["type"]?.text) }.compactMap { $0["text"]?.text }
    }

    /// A response repeats parts of its request. This one thinks, and calls the first tool.
    private static func checkResponse(to translation: Translation, of request: WireValue, _ kind: TranslatableRequest) throws
    {
        let name = translation.chat["tools"]?.items?.first?["function"]?["name"] ?? .string("f")
        let call = WireValue.members(["function": .members(["name": name, "arguments": .string(#"{"input":"a"}"#)])])
        let delta = WireValue.members(["reasoning": .string("Hm"), "tool_calls": .list([call])])
        let chunk = WireValue.members(["choices": .list([.members(["delta": delta, "finish_reason": .string("stop")])])])
        let stream = EventStream.event(of: chunk.json) + "data: [DONE]\n\n".utf8
        let events = try ClientStream.events(from: translation.rewriter, of: [stream[...]])
        let hasBlocks = request["max_tokens"]?.integer != 0
        let text =
            kind == .message
            ? try ClientStream.text(ofMessage: events, hasBlocks: hasBlocks) : try ClientStream.text(ofResponse: events)
        try check(text != nil, "a complete response stays complete")
    }
}
