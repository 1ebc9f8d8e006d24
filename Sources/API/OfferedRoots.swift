import APITypes
import Base
import Trust

extension NodeAPI {
    /// The root for one of this node's names; nil if it has none to offer.
    package func root(for host: String?) -> OfferedRoot? {
        host.flatMap { host in roots.current.first { $0.names.contains(host) } }
    }
}

extension JSONWriter {
    /// Writes the member `certificate`.
    package mutating func field(certificate root: OfferedRoot?) {
        key("certificate")
        guard let root else { return value(json: "null") }
        object {
            $0.field("names", root.names)
            $0.field("sha256", root.sha256)
            $0.field("pem", root.pem)
        }
    }
}

extension Schema {
    package static let certificate = Schema.maybe(["names": [.text], "sha256": .text, "pem": .text])
}
