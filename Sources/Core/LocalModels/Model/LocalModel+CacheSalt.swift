import Dialects
import Gossip
import ServerProfiles

/// Keeps prompts in a server's prefix cache private, by `cache_salt`: requests share cached prompts only if their salts are equal.
extension LocalModel {
    /// Whether requests for a variant may be given a salt. A server that does not know the field ignores it; a gateway may reject it.
    func takesSalt(_ variant: Variant) -> Bool {
        if case .server(let server) = backend, server.isGateway { return false }
        if hasRefusedSalt { return false }
        guard variant.engine.value != nil else {
            if case .tasks = backend { return true } else { return false }
        }
        return variant.requestRules.takesSalt
    }

    package var hasRefusedSalt: Bool { refused.contains(.cacheSalt) }

    /// Whether the server's own Messages route would ignore the salt.
    var messagesRouteDropsSalt: Bool {
        let variant = variant
        guard variant.promptCache != .all else { return false }
        let version = (variant.engineVersion.value ?? "").split(separator: ".").prefix(2).compactMap { Int($0) }
        return variant.requestRules.saltInMessagesSince.map(version.lexicographicallyPrecedes) ?? true
    }
}
