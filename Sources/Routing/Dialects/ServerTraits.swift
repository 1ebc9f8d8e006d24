import Base
import Gossip
import Synchronization
import Transport

/// What a model's server is known to reject although a fallback exists. Learned once per model, from the server's errors.
final class LearnedRefusals: Sendable {
    struct Kinds: OptionSet {
        let rawValue: UInt8
        /// A role, an order of messages, or empty arguments of a tool call.
        static let messageOrder = Kinds(rawValue: 1)
        static let images = Kinds(rawValue: 2)
        /// A `reasoning_effort` above `high`.
        static let highEfforts = Kinds(rawValue: 4)
        /// `max_tokens` above the remaining context. It differs for each prompt, so it is never learned.
        static let tokenLimit = Kinds(rawValue: 8)
    }

    private let bits = Atomic<UInt8>(0)

    func contains(_ kind: Kinds) -> Bool { bits.load(ordering: .relaxed) & kind.rawValue != 0 }

    func learn(_ kinds: Kinds) {
        _ = bits.bitwiseOr(kinds.subtracting(.tokenLimit).rawValue, ordering: .relaxed)
    }
}

/// What is known about a model's server, for translating requests to it.
struct ServerTraits {
    /// How to make the server continue a final assistant message.
    var prefix = PrefixStyle.fields
    var acceptsImages = true
    var acceptsHighEfforts = true
    var contextTokens: Int?
    /// Whether the server chooses the token limit itself, after rejecting the client's.
    var choosesTokenLimit = false
}

extension LocalModel {
    var traits: ServerTraits {
        let variant = variant
        let isDirect = if case .server(let server) = backend { server.gateway == nil } else { false }
        let isDeclared = variant.capabilities.provenance == .declared
        return ServerTraits(
            prefix: variant.prefixStyle ?? .fields,
            acceptsImages: !refused.contains(.images) && !variant.lacks.contains("images")
                && (!isDeclared || variant.capabilities.value?.contains("images") == true),
            // Rejections cannot be learned from behind a gateway or a function.
            acceptsHighEfforts: isDirect && !refused.contains(.highEfforts), contextTokens: variant.contextTokens.value)
    }

    /// Whether the model's server takes a request on the route for which it was written.
    func acceptsNatively(_ root: WireValue, _ route: InferenceRoute) -> Bool {
        // Servers behind Globus Compute or a FIRST gateway cannot be probed, and all of them support chat completions.
        guard case .server(let server) = backend, server.gateway == nil, server.nativeRoutes.contains(route) else {
            return false
        }
        // Without a tool parser, vLLM answers a response's tool call as text. With chat completions it says what is missing.
        if root["tools"]?.items?.isEmpty == false, variant.lacks.contains("tools") { return false }
        return NativeSchema.accepts(root, route)
    }
}

/// Which of the translatable routes a server supports natively.
package final class NativeRoutes: Sendable {
    /// Bit i is the route with raw value i; the highest bit is set once the routes are known.
    private let bits = Atomic<UInt32>(0)
    private static let known: UInt32 = 1 << 31

    package var areKnown: Bool { bits.load(ordering: .relaxed) & Self.known != 0 }

    package func contains(_ route: InferenceRoute) -> Bool {
        bits.load(ordering: .relaxed) & 1 << UInt32(route.rawValue) != 0
    }

    package func learn(_ routes: [InferenceRoute]) {
        bits.store(routes.reduce(Self.known) { $0 | 1 << UInt32($1.rawValue) }, ordering: .relaxed)
    }

    /// Clears the routes when the server goes down, because a different one may replace it.
    func forget() { bits.store(0, ordering: .relaxed) }
}
