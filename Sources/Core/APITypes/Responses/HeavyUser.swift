/// A user of the responding node who has many more requests open for a model than others, and so is served after them.
package struct HeavyUser: Codable, Sendable, Equatable {
    package var user: String
    package var model: String
    package var requests: Int

    package init(user: String, model: String, requests: Int) {
        self.user = user
        self.model = model
        self.requests = requests
    }
}
