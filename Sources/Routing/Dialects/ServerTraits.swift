import Gossip
import Synchronization

/// What a model's server was found to refuse, though it could be said otherwise. Learned once a model, from its own refusals.
final class LearnedRefusals: Sendable {
    struct Kinds: OptionSet {
        let rawValue: UInt8
        /// A role, an order of messages, or empty arguments of a tool call.
        static let messageOrder = Kinds(rawValue: 1)
        static let images = Kinds(rawValue: 2)
        /// A `reasoning_effort` above `high`.
        static let highEfforts = Kinds(rawValue: 4)
        /// `max_tokens` above what the context has left. It is another number for each prompt, so that it is not learned.
        static let tokenLimit = Kinds(rawValue: 8)
    }

    private let bits = Atomic<UInt8>(0)

    func contains(_ kind: Kinds) -> Bool { bits.load(ordering: .relaxed) & kind.rawValue != 0 }

    func learn(_ kinds: Kinds) {
        _ = bits.bitwiseOr(kinds.subtracting(.tokenLimit).rawValue, ordering: .relaxed)
    }
}

/// What is known of a model's server, for the words in which it is asked.
struct ServerTraits {
    /// How it is asked to continue an assistant's last message.
    var prefix = PrefixStyle.fields
    var takesImages = true
    var takesHighEfforts = true
    var contextTokens: Int?
    /// It chooses the limit of an answer itself, having refused the client's.
    var choosesTokenLimit = false
}

extension LocalModel {
    var traits: ServerTraits {
        let variant = variant
        let isDirect = if case .server(let server) = backend { server.gateway == nil } else { false }
        let isListWhole = variant.capabilities.provenance == .declared
        return ServerTraits(
            prefix: variant.prefixStyle ?? .fields,
            takesImages: !refused.contains(.images) && !variant.lacks.contains("images")
                && (!isListWhole || variant.capabilities.value?.contains("images") == true),
            // From behind a gateway or a function no refusal is learned.
            takesHighEfforts: isDirect && !refused.contains(.highEfforts), contextTokens: variant.contextTokens.value)
    }

    /// Whether its server has a route itself.
    func speaks(_ route: InferenceRoute) -> Bool {
        guard route.isTranslated else { return true }
        // What is behind Globus Compute or a FIRST gateway is not told: chat completions are what all have.
        guard case .server(let server) = backend, server.gateway == nil else { return false }
        return server.speaks(route)
    }
}
