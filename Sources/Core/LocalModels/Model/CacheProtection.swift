import Dialects
import Gossip
import ServerProfiles

/// How a node keeps a prompt in a server's cache from those outside the model's `promptCache`.
package enum CacheProtection: Sendable {
    /// Everyone may share the cache.
    case shared
    /// Requests share cached prompts only if their `cache_salt` is equal.
    case salt
    /// The server gets a salt, but is not known to obey it.
    case unverifiedSalt
    /// The server reads a prompt anew if `cache_prompt` is false.
    case reuseSwitch
    /// The server offers nothing.
    case unavailable

    package var sendsSalt: Bool { self == .salt || self == .unverifiedSalt }
    /// Whether the server's cache counts and timings could tell of another's prompt.
    package var hidesEvidence: Bool { self != .shared && self != .salt }

    init(_ variant: Variant) {
        if variant.promptCache == .all {
            self = .shared
        } else if variant.backend == "first" {
            // A gateway may reject a field that its servers know.
            self = .unavailable
        } else if variant.engine.value == nil {
            self = variant.backend == "globusCompute" ? .unverifiedSalt : .unavailable
        } else {
            self.init(variant.requestRules, version: variant.engineRelease)
        }
    }

    fileprivate init(_ rules: RequestRules, version: [Int]? = nil) {
        if rules.takesSalt {
            let isTooOld = version?.lexicographicallyPrecedes(rules.saltSince) == true
            self = isTooOld ? .unverifiedSalt : .salt
        } else {
            self = rules.hasCacheSwitch ? .reuseSwitch : .unavailable
        }
    }
}

extension LocalModel {
    package var cacheProtection: CacheProtection { cacheProtection(of: served) }

    /// For a caller that has read `served` already, which takes a lock.
    package func cacheProtection(of served: ServedVariant) -> CacheProtection { unlessRefused(served.cacheProtection) }

    /// The servers of a pool may be of several kinds.
    package func cacheProtection(at server: InferenceServer) -> CacheProtection {
        let served = served
        guard served.cacheProtection != .shared, let kind = server.knowledge.profile, let name = kind.name,
            name != served.variant.engine.value
        else { return unlessRefused(served.cacheProtection) }
        return unlessRefused(CacheProtection(kind.requestRules))
    }

    package var hasRefusedSalt: Bool { refused.contains(.cacheSalt) }

    private func unlessRefused(_ protection: CacheProtection) -> CacheProtection {
        protection.sendsSalt && hasRefusedSalt ? .unavailable : protection
    }

    /// Whether a server's own Messages route would ignore the field that protects its cache.
    func messagesRouteDropsProtection(at server: InferenceServer) -> Bool {
        switch cacheProtection(at: server) {
        case .shared, .unavailable: return false
        case .reuseSwitch: return true
        case .salt, .unverifiedSalt:
            let variant = variant
            return variant.requestRules.saltInMessagesSince.map((variant.engineRelease ?? []).lexicographicallyPrecedes)
                ?? true
        }
    }
}

extension Variant {
    /// The first two numbers of its engine's version. Nil if it has none, or is a build without a release.
    fileprivate var engineRelease: [Int]? {
        let numbers = (engineVersion.value ?? "").split(separator: ".").prefix(2).compactMap { Int($0) }
        return numbers.contains { $0 > 0 } ? numbers : nil
    }
}
