import OperatingSystem
import Trust

/// The key from which the node derives cache salts. It is kept, so that a restart of the node does not make its servers' caches useless.
package enum CacheSecret {
    package static func open(in stateDirectory: String, log: Logger) -> [UInt8] {
        let path = "\(stateDirectory)/cache.key"
        if let stored = try? SecretFile.read(path), stored.count >= 32 { return stored }
        let made = Array((Random.token() + "\n").utf8)
        do throws(TrustError) { try SecretFile.write(path, made) } catch {
            log.warning("the key of cache salts lasts only until the node ends: reason=\(error.message)")
        }
        return made
    }
}
