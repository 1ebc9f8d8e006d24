import Gossip
import Storage
import Trust

/// Who asks for a thing that is kept, as far as that is proven.
struct KeptAsker: Sendable {
    let user: UserIdentity
    /// The node that the user came to.
    let entry: NodeID
    /// The user came to a node of this very site.
    let isOurs: Bool
    let proof: [UInt8]?
    /// SHA-256 of the static token that the user came to this node with, or that made their API key; nil: another kind of token, or another
    /// node.
    var token: SHA256Digest?

    func owns(_ owner: KeptOwner) -> Bool {
        if user.isStatic {
            // Whichever node it came to then.
            if let proof, let known = owner.proof, constantTimeEqual(proof, known) { return true }
            // Whoever may name the tokens of a site could call any of them by the name of one of ours: so names of other sites' tokens end in
            // that site, by this node's own hand, and of these the site may speak.
            guard isOurs || user.subject.hasSuffix("@\(entry.siteName)") else { return false }
        }
        if user.provesSubject { return user.subject == owner.subject }
        // Two issuers, or two users of one issuer in turn, may have the same name.
        if user.isOpenID || UserIdentity.isOpenID(owner.subject), user.subject != owner.subject { return false }
        // A static token may be called by anybody's name.
        return owner.proof == nil && user.username == owner.username
    }
}

/// What the holder of a static token proves with, at whichever node has that token, that a thing is theirs: the token itself leaves no
/// node, and the proof is good for one thing, or for all batches at one node.
enum KeptProof {
    /// - Parameter me: the node that the holder came to.
    static func of(_ token: [UInt8], for id: KeptID, from me: NodeID) -> [UInt8] {
        id.keeper.site == me.site ? of(token, for: id) : forOtherSite(token, for: id)
    }

    /// For nodes of this site, which know the tokens' digests anyway.
    private static func of(_ token: [UInt8], for id: KeptID) -> [UInt8] {
        Digest.hmac(Array("kept \(id.proven)".utf8), key: token)
    }

    /// For other sites: whoever has it can try tokens until one gives the same, as fast as they can compute. So of a token that somebody may
    /// have thought up it tells nothing. It is then the same for the same user while this node runs, by which nodes of release 0.1.0 know their
    /// user again; later ones go by the token's name and its site.
    private static func forOtherSite(_ token: [UInt8], for id: KeptID) -> [UInt8] {
        of(TokenStrength.isRandom(token) ? token : Digest.hmac(token, key: ownKey), for: id)
    }

    private static let ownKey = Random.bytes(32)

    /// Reads hexadecimal digits.
    static func decode(_ text: String?) -> [UInt8]? { text.flatMap { SHA256Digest(hex: $0) }?.bytes }
}
