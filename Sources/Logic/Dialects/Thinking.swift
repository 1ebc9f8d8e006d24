import Base
import Transport

/// Asks a chat completions server to think, or not to. Some servers go by `reasoning_effort`, and others only by their chat template's options.
struct ThinkingRequest {
    /// The members for the chat completions body. They replace the client's of the same name.
    private(set) var members: [WirePair] = []
    /// The parts of them that have a fallback.
    private(set) var alternatives: Fallbacks = []

    private static let commonEfforts = ["none": nil, "minimal": "low", "xhigh": "high", "max": "high"]

    /// - Parameters:
    ///   - isWanted: nil leaves it to the server.
    ///   - options: the client's own `chat_template_kwargs`, which take precedence.
    init(isWanted: Bool?, effort: WireValue?, options: WireValue?, _ server: ServerTraits) {
        var effort = effort?.isNull == false ? effort : nil
        if let common = effort?.text.flatMap({ Self.commonEfforts[$0] }) {
            alternatives.insert(.efforts)
            if server.fallbacks.contains(.efforts) { effort = common.map(WireValue.string) }
        }
        let own = options?.pairs ?? []
        if let isWanted, !own.contains(where: { ThinkingWish.templateSwitches.contains($0.name) }) {
            if !server.fallbacks.contains(.templateOptions) {
                alternatives.insert(.templateOptions)
                let switches = [WirePair("enable_thinking", .bool(isWanted)), WirePair("thinking", .bool(isWanted))]
                members.append(WirePair("chat_template_kwargs", .dictionary(own + switches)))
            } else if isWanted, effort == nil, !server.fallbacks.contains(.efforts) {
                alternatives.insert(.efforts)
                effort = .string("high")
            }
        }
        if let effort { members.append(WirePair("reasoning_effort", effort)) }
    }
}

/// An earlier thought of the model, in the places where clients and servers keep it.
package enum Thought {
    /// The members of an assistant message that carry it. vLLM and Ollama read the second, llama.cpp and SGLang the first.
    static func members(_ text: String) -> [WirePair] {
        text.isEmpty ? [] : [WirePair("reasoning_content", .string(text)), WirePair("reasoning", .string(text))]
    }

    /// Tells a node's tokens from those of other providers, and keeps the whole valid base64.
    private static let marker = "meshnode"

    /// An opaque token for a client that does not keep the text: a `signature` or `encrypted_content`. It is not encrypted, because the thought
    /// belongs to the client and any site must be able to read it.
    static func token(_ text: String) -> String { marker + Base64.encode(Array(text.utf8)) }

    /// The thought in a token; nil if it is empty or not a node's.
    static func text(token: WireValue?) -> String? {
        guard let token = token?.text?.utf8, token.count > marker.utf8.count, token.starts(with: marker.utf8) else {
            return nil
        }
        return Base64.decode(String(decoding: token.dropFirst(marker.utf8.count), as: UTF8.self)).map {
            String(decoding: $0, as: UTF8.self)
        }
    }

    /// The one name under which a server reads thoughts.
    package enum Field: Sendable {
        case reasoning, reasoningContent
    }

    /// The edits that copy each thought of a chat completions body to the name that its server reads. Clients send back the name that they got,
    /// and that may have been another server's.
    package static func copies(in body: UnsafeRawBufferPointer, to field: Field) -> [BodySplice] {
        let (name, other): (StaticString, StaticString) =
            field == .reasoning ? ("reasoning", "reasoning_content") : ("reasoning_content", "reasoning")
        var splices: [BodySplice] = []
        JSONMembers(body, ["messages"])?.forEach(in: "messages") { range in
            guard let message = JSONMembers(body, in: range, [name, other]), message[name] == nil,
                message[other]?.kind == .string, let thought = message.json(other)
            else { return }
            splices.append(message.setting(name, to: thought))
        }
        return splices
    }
}
