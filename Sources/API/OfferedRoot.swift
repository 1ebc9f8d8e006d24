import Base
import Trust

/// A root that users can install to trust this node under some of its names.
package struct OfferedRoot: Sendable {
    /// The host names and addresses for which it can vouch.
    package let names: [String]
    package let pem: String
    /// In hexadecimal.
    package let sha256: String

    package init(_ root: Certificate, names: [String]) {
        self.names = names
        pem = String(decoding: root.pem, as: UTF8.self)
        sha256 = Digest.hex(root.thumbprint)
    }

    package var fileName: String { "meshnode-\(sha256.prefix(8)).pem" }

    /// The route that serves it.
    package static let path = "/page/certificate"

    package static let otherNameAdvice = "its operator can add a name with meshnode hostname NAME"

    /// Names a root's digest, which is not that of the file that users download.
    package static func describe(fingerprint: String) -> String {
        "its SHA-256 fingerprint (openssl x509 -noout -fingerprint -sha256 -in FILE) is \(fingerprint)"
    }
}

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
