import Trust

/// A root that users can install to trust this node under some of its names.
package struct OfferedRoot: Codable, Sendable {
    /// The host names and addresses for which it can vouch.
    package let names: [String]
    /// In hexadecimal.
    package let sha256: String
    package let pem: String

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
