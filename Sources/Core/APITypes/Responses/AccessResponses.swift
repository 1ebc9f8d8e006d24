import Base

/// `GET /mesh/users`: the people who were added to a node.
package struct UserList: Codable, Sendable {
    package struct User: Codable, Sendable {
        package var name: String
        @Time package var createdAt: String
        var createdBy: String
        package var keys = 0
        @Time package var keyLastUsedAt: String?
        package var logins = 0
        @Time package var linkExpiresAt: String?

        package init(name: String, createdAt: UInt64, createdBy: String) {
            self.name = name
            self.createdAt = Timestamp.text(seconds: createdAt)
            self.createdBy = createdBy
        }
    }

    package var users: [User]

    package init(users: [User]) { self.users = users }
}

/// A login link or an API key for a person.
package struct UserInvitation: Codable, Sendable {
    package var name: String
    package var link: String?
    package var key: String?
    @Time package var expiresAt: String
    package var api: String
    package var certificate: OfferedRoot?
    package var warnings: [String] = []

    package init(name: String, expiresAt: UInt64, api: String) {
        self.name = name
        self.expiresAt = Timestamp.text(seconds: expiresAt)
        self.api = api
    }
}

/// `DELETE /mesh/users/{name}`.
package struct UserRemoval: Codable, Sendable {
    package var name: String
    package var revokedKeys: Int

    package init(name: String, revokedKeys: Int) {
        self.name = name
        self.revokedKeys = revokedKeys
    }
}

/// `GET /mesh/issuers`: which OpenID providers each site uses for which domains.
package struct IssuerList: Codable {
    package struct Row: Codable {
        package var site: String
        package var issuer: String
        package var domain: String
        package var namesSeen: Int
        package var accepted = false
        /// Whether rules match its users by name, and by subject.
        package var namesCount = false
        package var subjectsCount = false

        package init(site: String, issuer: String, domain: String, namesSeen: Int) {
            self.site = site
            self.issuer = issuer
            self.domain = domain
            self.namesSeen = namesSeen
        }
    }

    package var issuers: [Row]

    package init(issuers: [Row]) { self.issuers = issuers }
}
