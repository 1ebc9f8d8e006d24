import Base

/// `POST /mesh/federation/invites`: the only response that has an invitation's token.
package struct Invitation: Codable, Sendable {
    package var token: String
    package var site: String
    package var nodes: Int
    package var domains: [String]
    @Time package var expiresAt: String
    package var address: String

    package init(token: String, site: String, nodes: Int, domains: [String], expiresAt: Int64, address: String) {
        self.token = token
        self.site = site
        self.nodes = nodes
        self.domains = domains
        self.expiresAt = Timestamp.text(seconds: max(0, expiresAt))
        self.address = address
    }
}

/// An invitation that is still valid, without its token.
package struct OpenInvitation: Codable, Sendable {
    package var id: String
    package var site: String
    package var nodes: Int
    /// How many nodes have joined with it.
    package var used: Int
    package var createdBy: String
    @Time package var expiresAt: String

    package init(id: String, site: String, nodes: Int, used: Int, createdBy: String, expiresAt: Int64) {
        self.id = id
        self.site = site
        self.nodes = nodes
        self.used = used
        self.createdBy = createdBy
        self.expiresAt = Timestamp.text(seconds: max(0, expiresAt))
    }
}

/// `GET /mesh/federation/invites`.
package struct InvitationList: Codable {
    package var invites: [OpenInvitation]

    package init(invites: [OpenInvitation]) { self.invites = invites }
}
