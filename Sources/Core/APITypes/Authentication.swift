import Trust

/// Names of identity providers.
package enum IssuerName {
    /// The reserved name that selects Globus.
    package static let globus = "globus"
    /// Separates a provider's name from a token that is tagged with it.
    package static let tagSeparator = "~"
}

/// The host of the redirect URI that a provider allows `meshnode login`.
package enum NativeRedirect: String, CaseIterable, Sendable {
    case address = "127.0.0.1"
    case localhost
    /// It allows none, so users log in with a device code.
    case unavailable = "none"
}

/// How long an API key can be valid.
package enum KeyLifetime {
    package static let secondsRange: ClosedRange<UInt64> = 60...31_536_000
}

/// Lets a client find out whether a node knows its static token, without giving the token to a node that does not.
///
/// Both sides prove that they have the token's SHA-256. The node's URL is part of the proofs, so no other node can relay them.
package struct TokenChallenge: Sendable {
    /// The value to send as `?challenge=`.
    package let question: String
    /// The `proof` that a node returns if it knows the token.
    package let proof: String

    package init(token: String, api: String) {
        self.init(digest: Digest.sha256(Array(token.utf8)), api: api, nonce: Digest.hex(Random.bytes(16)))
    }

    package init(digest: [UInt8], api: String, nonce: String) {
        func signature(_ side: String) -> String {
            Digest.hex(Digest.hmac(Array("meshnode-challenge/1 \(side) \(nonce) \(api)".utf8), key: digest))
        }
        question = nonce + signature("client")
        proof = signature("node")
    }
}
