import API
import Base
import Findings
import Gossip
import OperatingSystem
import Routing
import Selection

/// This node's keys that are in use and end soon. Other nodes do not learn of them.
///
/// Keys that the operator cannot extend are left out: at a large site, some of them always end soon.
struct KeyFindings {
    let keys: KeyStore?
    let meshState: MeshState

    private static let maxListedKeys = 5

    func all(nowSeconds now: UInt64) -> [Finding] {
        let blocks = meshState.blocks.current
        let expiring = (keys?.expiring(of: nil, nowSeconds: now) ?? []).filter { key in
            let owner = key.owner.current.user.identity
            let block = blocks?.user(owner, nowSeconds: now) ?? blocks?.key(key.id, of: owner, nowSeconds: now)
            return key.isExtendable && block == nil
        }
        var findings = expiring.prefix(Self.maxListedKeys).map { key in
            let tense = key.expiresAt > now ? "is in use, and expires" : "was in use, and expired"
            return Finding.warn(
                "key",
                "a key of \(key.owner.current.user.identity.username) \(tense) at \(Timestamp.text(seconds: key.expiresAt))",
                "revoke it, or keep it working: \(key.extendCommand)")
        }
        if expiring.count > findings.count {
            findings.append(.warn("key", "\(expiring.count) keys in use expire soon, in all", "meshnode keys list --all"))
        }
        return findings.map { $0.about(site: meshState.me.site, node: meshState.me.node) }
    }
}
