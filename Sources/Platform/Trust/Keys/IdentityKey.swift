/// The key that signs identity assertions.
public struct IdentityKey: Sendable {
    public let key: PrivateKey
    /// Thumbprint of its certificate, in hexadecimal.
    public let keyID: String

    public init(key: PrivateKey, certificate: Certificate) {
        self.key = key
        keyID = Digest.hex(certificate.thumbprint)
    }
}
