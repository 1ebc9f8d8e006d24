import Trust

/// Lets a client find out whether a node knows its static token, without giving the token to a node that does not.
///
/// Both sides prove that they have the token's SHA-256. The node's URL is part of the proofs, so no other node can relay them.
public struct TokenChallenge: Sendable {
    /// For `?challenge=`.
    public let question: String
    /// What a node that knows the token has in `proof`.
    public let proof: String

    public init(token: String, api: String) {
        self.init(digest: Digest.sha256(Array(token.utf8)), api: api, nonce: Digest.hex(Random.bytes(16)))
    }

    init(digest: [UInt8], api: String, nonce: String) {
        func signature(_ side: String) -> String {
            Digest.hex(Digest.hmac(Array("meshnode-challenge/1 \(side) \(nonce) \(api)".utf8), key: digest))
        }
        question = nonce + signature("client")
        proof = signature("node")
    }
}
