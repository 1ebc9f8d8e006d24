import Trust

/// A body that a distant node is asked to keep.
final class CachedTransfer {
    /// What is sent in place of the body.
    struct Difference {
        let bytes: GeneratedBody
        let base: SHA256Digest
        let supersedesBase: Bool
    }

    let owner: BodyOwner
    let outline: BodyOutline
    let sentAt: UInt64
    /// Nil if the body is sent in full.
    var difference: Difference?

    init(_ outline: BodyOutline, of owner: BodyOwner, sentAt: UInt64) {
        (self.outline, self.owner, self.sentAt) = (outline, owner, sentAt)
    }
}

/// A body that its entry node wants kept, or has sent as a difference.
final class ReceivedTransfer {
    /// Nil if the user or the data's class allows no keeping.
    let owner: BodyOwner?
    /// The body that a difference refers to.
    let base: SHA256Digest?
    var isKept = false

    init(owner: BodyOwner?, base: SHA256Digest?) { (self.owner, self.base) = (owner, base) }
}
