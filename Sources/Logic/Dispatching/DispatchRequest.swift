import Selection

/// How a request is served when not all can run at once. Heavy requests and rows together are bulk.
package enum Lane: String, Sendable {
    /// It gets a short wait and fast tokens.
    case light
    /// Its user has many more requests open than others. It gets throughput, in the order that suits the caches.
    case heavy
    /// No user is waiting: a line of a batch, or a request with `service_tier: "flex"`.
    case row
}

/// The entry site, project and user that a request is charged to in the fair queue. Names are hashed with `key`.
package struct Turn: Sendable {
    package var site: UInt64
    /// 0 unless the project has a weight of its own.
    package var project: UInt64 = 0
    package var user: UInt64
    /// What a token counts for the site, and for the project. A higher weight makes it count less.
    var sitePrice = 1.0
    var projectPrice = 1.0

    package init(site: UInt64 = 0, user: UInt64 = 0) {
        self.site = site
        self.user = user
    }

    /// Hashes a name. The seed differs in each process, so a user cannot choose a name that shares another user's turn.
    package static func key(_ name: String) -> UInt64 {
        var hasher = Hasher()
        hasher.combine(name)
        return UInt64(bitPattern: Int64(hasher.finalize()))
    }

    /// Sets the site and the project, with their weights.
    package mutating func weigh(site siteName: String, project projectName: String?, by weights: QueueWeights) {
        site = Self.key(siteName)
        sitePrice = 1 / (weights.sites[siteName] ?? 1)
        guard let projectName, let weight = weights.projects[projectName] else { return }
        project = Self.key(projectName)
        projectPrice = 1 / weight
    }
}

/// What the dispatcher knows of a request. It contains nothing of the body's text.
package struct DispatchRequest: Sendable {
    package var lane: Lane
    package var turn: Turn
    /// Whether it gives way to the site's own users.
    package var isGuest = false
    /// The estimated tokens that a server reads before it answers. 0 if its wait says nothing about the server's prompts.
    package var promptTokens = 0
    /// The estimated tokens of prompt and answer together, by which it is charged to its turn.
    package var totalTokens = 0
    /// Nil if the prompt was not hashed. All of it then counts as new.
    package var prompt: PromptPrefixes?
    package var isStream = false
    package var needs = ServerNeeds()
    /// In seconds, on the dispatcher's clock.
    package var arrivedAt = 0.0
    package var givesUpAt = Double.infinity

    package init(lane: Lane = .light, turn: Turn = Turn()) {
        self.lane = lane
        self.turn = turn
    }
}
