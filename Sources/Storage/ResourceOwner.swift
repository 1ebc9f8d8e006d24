/// The user who owns a stored resource.
public struct ResourceOwner: Codable, Sendable, Equatable {
    public var subject: String
    public var username: String
    /// Proves a static token holder's ownership at another site; nil for other users, whose identity is sufficient.
    public var proof: [UInt8]?

    public init(subject: String, username: String, proof: [UInt8]? = nil) {
        self.subject = subject
        self.username = username
        self.proof = proof
    }
}
