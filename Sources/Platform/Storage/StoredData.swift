/// The user who owns a stored resource.
public struct ResourceOwner: Codable, Sendable, Equatable {
    public var subject: String
    public var username: String
    /// Proves a static token holder's ownership at another site; nil for other users, whose identity is sufficient.
    public var proof: [UInt8]?
    /// The account of the end user for whom it was stored, such as `ann@example.org via webui`. It gives no access, but a purge finds it.
    public var endUserAccount: String?

    public init(subject: String, username: String, proof: [UInt8]? = nil, endUserAccount: String? = nil) {
        self.subject = subject
        self.username = username
        self.proof = proof
        self.endUserAccount = endUserAccount
    }
}

/// Where data may go. Stored data keeps the label of the request that stored it, and passes it on to all that is made from it.
public struct DataLabel: Codable, Sendable, Equatable {
    /// The data classes. Each of them holds.
    public var classes: [String]
    /// The only sites that may receive the data, by its user's residency; nil for any.
    public var sites: [String]?

    public init(classes: [String] = [], sites: [String]? = nil) {
        self.classes = classes
        self.sites = sites
    }

    public var isEmpty: Bool { classes.isEmpty && sites == nil }

    /// The label of data that is made from data with this label and with another.
    public func combined(with other: DataLabel) -> DataLabel {
        var seen: Set<String> = []
        let classes = (classes + other.classes).filter { seen.insert($0).inserted }
        return DataLabel(classes: classes, sites: commonSites(sites, other.sites))
    }
}

/// The sites that both lists allow. Nil allows any.
public func commonSites(_ first: [String]?, _ second: [String]?) -> [String]? {
    guard let first, let second else { return first ?? second }
    return first.filter(second.contains)
}
