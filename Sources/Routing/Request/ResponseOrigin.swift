import Base
import Gossip
import Selection

/// Where a response comes from and how the site was selected, as reported in the `X-Mesh-…` headers.
public struct ResponseOrigin: Sendable {
    let candidate: Candidate
    public let reason: RouteReason
    public let tries: Int
    public let candidates: Int
    /// Age of the load report that was used, or nil if there was none.
    public let ageSeconds: Double?

    public var site: String { candidate.node.siteName }
    /// `revision=…; dtype=…`.
    public var variant: String { candidate.variantText }

    /// The value of the `X-Mesh-Route` header.
    public var route: ShortText {
        var text = ShortText()
        text.append("reason=")
        text.append(reason.rawValue)
        text.append("; tries=")
        text.append(tries)
        text.append("; candidates=")
        text.append(candidates)
        text.append("; age=")
        if let ageSeconds {
            let tenths = Int(min(ageSeconds * 10, 1e9))
            text.append(tenths / 10)
            text.append(".")
            text.append(tenths % 10)
        } else {
            text.append("unknown")
        }
        return text
    }

    /// The same information as an SSE comment, for a response whose head was already sent.
    var comment: String {
        EventComment.of(["X-Mesh-Site: \(site)", "X-Mesh-Variant: \(variant)", "X-Mesh-Route: \(route)"])
    }
}
