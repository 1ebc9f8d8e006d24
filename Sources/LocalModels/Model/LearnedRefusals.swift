import Base
import Dialects
import Gossip
import Synchronization

/// What a model's server is known to reject although a fallback exists. Learned once per model, from the server's errors.
public final class LearnedRefusals: Sendable {
    private let bits = Atomic<UInt8>(0)

    var kinds: Fallbacks { Fallbacks(rawValue: bits.load(ordering: .relaxed)) }

    package func contains(_ kind: Fallbacks) -> Bool { kinds.contains(kind) }

    /// The token limit differs for each prompt, so it is never learned.
    package func learn(_ kinds: Fallbacks) {
        _ = bits.bitwiseOr(kinds.subtracting(.tokenLimit).rawValue, ordering: .relaxed)
    }
}

extension LocalModel {
    package var traits: ServerTraits {
        let variant = variant
        let isDirect = if case .server(let server) = backend { server.gateway == nil } else { pool != nil }
        let isDeclared = variant.capabilities.provenance == .declared
        var fallbacks = refused.kinds
        if variant.lacks.contains("images") || isDeclared && variant.capabilities.value?.contains("images") != true {
            fallbacks.insert(.images)
        }
        // A rejection from behind a gateway or a function may take long, or not name its cause.
        if !isDirect { fallbacks.insert(.efforts) }
        return ServerTraits(
            prefix: variant.prefixStyle ?? .fields, contextTokens: variant.contextTokens.value, fallbacks: fallbacks)
    }

    /// Whether the model's server takes a request on the route for which it was written.
    public func acceptsNatively(_ root: WireValue, _ route: InferenceRoute) -> Bool {
        // Servers behind Globus Compute or a FIRST gateway cannot be probed, and all of them support chat completions.
        let servers = pool?.usableServers ?? backend.servers
        guard !servers.isEmpty, servers.allSatisfy({ $0.gateway == nil && $0.nativeRoutes.contains(route) }) else {
            return false
        }
        if route == .messages, messagesRouteDropsSalt || root["max_tokens"]?.integer == 0 { return false }
        // Without a tool parser, vLLM answers a response's tool call as text. With chat completions it says what is missing.
        if root["tools"]?.items?.isEmpty == false, variant.lacks.contains("tools") { return false }
        return route.translatable.map { NativeSchema.accepts(root, $0) } ?? true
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

extension Variant {
    /// How to make this variant's server continue a response; nil if it cannot.
    package var prefixStyle: PrefixStyle? {
        // A FIRST gateway does not reveal its engine.
        backend == "first" ? nil : PrefixStyle(engine: engine.value ?? (backend == "simulated" ? "simulated" : nil))
    }
}
