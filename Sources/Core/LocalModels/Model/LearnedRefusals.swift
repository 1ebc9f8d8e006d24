import APITypes
import Base
import Dialects
import Gossip
import ServerProfiles
import Synchronization

/// What a model's server is known to reject although a fallback exists. Learned once per model, from the server's errors.
public final class LearnedRefusals: Sendable {
    private let bits = Atomic<UInt16>(0)

    package var kinds: Fallbacks { Fallbacks(rawValue: bits.load(ordering: .relaxed)) }

    package func contains(_ kind: Fallbacks) -> Bool { kinds.contains(kind) }

    /// Whether a chat completion may have to be rewritten.
    package var changesChats: Bool { !kinds.isDisjoint(with: StrictService.edits.union(.messageOrder)) }

    /// The token limit differs for each prompt, so it is never learned.
    package func learn(_ kinds: Fallbacks) {
        _ = bits.bitwiseOr(kinds.subtracting(.tokenLimit).rawValue, ordering: .relaxed)
    }

    /// Call this when the model or its server is replaced.
    package func forget() { bits.store(0, ordering: .relaxed) }
}

extension LocalModel {
    package var traits: ServerTraits {
        let variant = variant
        let isDirect = if case .server(let server) = backend { !server.isGateway } else { pool != nil }
        let isDeclared = variant.capabilities.provenance == .declared
        var fallbacks = refused.kinds
        if variant.lacks.contains("images") || isDeclared && variant.capabilities.value?.contains("images") != true {
            fallbacks.insert(.images)
        }
        // A rejection from behind a gateway or a function may take long, or not name its cause.
        if !isDirect { fallbacks.insert(.efforts) }
        var traits = ServerTraits(
            prefix: variant.prefixStyle ?? .fields, contextTokens: variant.contextTokens.value, fallbacks: fallbacks)
        traits.overflowPhrases = ErrorWords.all.promptTooLong
        return traits
    }

    /// Whether its server may be a `StrictService`.
    package var mayBeStrict: Bool { variant.engine.value == nil || backend.servers.contains(where: \.isHosted) }

    /// Whether the model's server takes a request on the route for which it was written.
    public func acceptsNatively(_ root: WireValue, _ route: InferenceRoute) -> Bool {
        // Servers behind Globus Compute or a FIRST gateway cannot be probed, and all of them support chat completions.
        let servers = pool?.usableServers ?? backend.servers
        guard let kind = route.translatable, !servers.isEmpty, servers.allSatisfy({ $0.knowledge.hasRoute(for: kind) })
        else { return false }
        // A server that selects a model by a name of its own may do so only in chat completions.
        if servers.contains(where: { $0.knowledge.requestName(of: upstreamModel) != nil }) { return false }
        if route == .messages, root["max_tokens"]?.integer == 0 { return false }
        if route == .messages, servers.contains(where: messagesRouteDropsProtection) { return false }
        // Without a tool parser, vLLM answers a response's tool call as text. With chat completions it says what is missing.
        if root["tools"]?.items?.isEmpty == false, variant.lacks.contains("tools") { return false }
        return NativeSchema.accepts(root, kind)
    }
}

extension Variant {
    /// How to make this variant's server continue a response; nil if it cannot.
    package var prefixStyle: PrefixStyle? {
        // A FIRST gateway does not reveal its engine.
        backend == "first" ? nil : ServerKinds.named(engine.value ?? backend)?.requestRules.prefixStyle
    }
}
