import Base

/// An API key, without its secret.
package struct ListedKey: Codable, Sendable {
    /// Whether a key works now, or why not.
    package enum State: String, CaseIterable {
        case active, blocked, expired, ownerRemoved
        /// Until its owner logs in again, and is admitted.
        case suspended
    }

    package var id: String
    var object = "key"
    package var name: String
    package var owner: String
    @Time package var createdAt: String
    @Time package var expiresAt: String
    @Time package var lastUsedAt: String?
    package var models: [String]?
    package var project: String?
    package var tokensPerDay: Int?
    package var tokensToday = 0
    package var networks: [String]?
    @OneOf<State> package var state: String

    package init(id: String, name: String, owner: String, createdAt: UInt64, expiresAt: UInt64, state: State) {
        self.id = id
        self.name = name
        self.owner = owner
        self.createdAt = Timestamp.text(seconds: createdAt)
        self.expiresAt = Timestamp.text(seconds: expiresAt)
        self.state = state.rawValue
    }
}

/// `GET /v1/keys`.
package struct KeyList: Codable, Sendable {
    var object = "list"
    package var data: [ListedKey]

    package init(_ keys: [ListedKey]) { data = keys }
}

/// `POST /v1/keys`: the only response that has a key's secret.
package typealias CreatedKey = Merged<KeySecret, ListedKey>

package struct KeySecret: Codable, Sendable {
    package var key: String
    package var warnings: [String]

    package init(key: String, warnings: [String]) {
        self.key = key
        self.warnings = warnings
    }
}

/// `POST /mesh/keys/{id}/extend`.
package struct ExtendedKey: Codable, Sendable {
    package var id: String
    var name: String
    package var owner: String
    @Time package var expiresAt: String
    package var warnings: [String]

    package init(_ key: ListedKey, warnings: [String]) {
        id = key.id
        name = key.name
        owner = key.owner
        expiresAt = key.expiresAt
        self.warnings = warnings
    }
}

/// `DELETE /v1/keys/{id}`.
package struct RevokedKey: Codable, Sendable {
    package var id: String
    var object = "key"
    var deleted = true

    package init(id: String) { self.id = id }
}
