import Base
import Gossip
import Selection

/// A variant that this node serves, shared by the records of all requests that it runs.
public final class ServedVariant: Sendable {
    public let variant: Variant
    /// `revision=…; dtype=…`, as in `X-Mesh-Variant`.
    public let text: String
    /// The variant's part of a signed record, as JSON members.
    public let recordText: String
    let cacheProtection: CacheProtection
    /// Whether a probe has withdrawn any capability.
    package let hasFailedProbe: Bool

    public init(_ variant: Variant) {
        self.variant = variant
        cacheProtection = CacheProtection(variant)
        hasFailedProbe = !variant.withdrawnCapabilities.isEmpty
        text = variant.text
        var text = TextBuffer()
        text.append(#""model":"#)
        text.append(json: variant.id)
        text.append(#","backend":"#)
        text.append(json: variant.backend)
        text.append(#","variant":{"#)
        let facts = [
            ("repository", variant.repository), ("revision", variant.revision), ("dtype", variant.dtype),
            ("engine", variant.engine), ("engineVersion", variant.engineVersion),
        ]
        for (index, (name, fact)) in facts.enumerated() {
            text.append(index == 0 ? #"""# : #",""#)
            text.append(name)
            text.append(#"":{"value":"#)
            if let value = fact.value { text.append(json: value) } else { text.append("null") }
            text.append(#","provenance":"#)
            text.append(json: fact.provenance.rawValue)
            text.append("}")
        }
        text.append("}")
        recordText = text.text
    }
}
