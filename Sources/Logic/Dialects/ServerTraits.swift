/// What is known about a model's server, for translating requests to it.
package struct ServerTraits {
    /// How to make the server continue a final assistant message.
    package var prefix = PrefixStyle.fields
    package var contextTokens: Int?
    /// The fallbacks that the server needs.
    package var fallbacks: Fallbacks = []
    /// The words in which it may report a prompt that is too long.
    package var overflowPhrases: [StaticString] = []

    package init(prefix: PrefixStyle = .fields, contextTokens: Int? = nil, fallbacks: Fallbacks = []) {
        self.prefix = prefix
        self.contextTokens = contextTokens
        self.fallbacks = fallbacks
    }

    var acceptsImages: Bool { !fallbacks.contains(.images) }
}

/// Parts of a request that some servers reject, and that can be written in another way.
package struct Fallbacks: OptionSet, Sendable {
    package let rawValue: UInt16

    package init(rawValue: UInt16) { self.rawValue = rawValue }

    /// A role, an order of messages, or empty arguments of a tool call.
    package static let messageOrder = Fallbacks(rawValue: 1)
    package static let images = Fallbacks(rawValue: 2)
    /// A `reasoning_effort` other than `low`, `medium` and `high`.
    package static let efforts = Fallbacks(rawValue: 4)
    /// `max_tokens` above the remaining context. The server then chooses the limit.
    package static let tokenLimit = Fallbacks(rawValue: 8)
    /// `chat_template_kwargs`.
    package static let templateOptions = Fallbacks(rawValue: 16)
    /// `max_tokens` by that name.
    package static let limitName = Fallbacks(rawValue: 32)
    /// Earlier thoughts in assistant messages.
    package static let thoughts = Fallbacks(rawValue: 64)
    package static let streamOptions = Fallbacks(rawValue: 128)
    /// Tool calls without a `thought_signature`.
    package static let unsignedCalls = Fallbacks(rawValue: 256)
    /// IDs of tool calls other than nine letters or digits.
    package static let callIDs = Fallbacks(rawValue: 512)
    /// Gemini's signatures of tool calls.
    package static let callSignatures = Fallbacks(rawValue: 1024)
    package static let cacheSalt = Fallbacks(rawValue: 2048)
    /// Chat completions as a whole, for a model that has only the Responses route.
    package static let chatRoute = Fallbacks(rawValue: 4096)
}

/// How to make a server continue an assistant's text.
package enum PrefixStyle: String, Sendable, Equatable {
    /// The server continues a final assistant message by default.
    case lastMessage
    /// The server does so if `continue_final_message` is set.
    case fields
}
