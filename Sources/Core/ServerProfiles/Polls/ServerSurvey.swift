import Transport

/// What a first look at a server shows, before it has an entry.
package struct ServerSurvey: Sendable {
    /// The name of its kind; nil if it is not recognized.
    package let kind: String?
    /// Whether it is of a kind that runs models itself.
    package let isEngine: Bool
    package var keepsCachesPrivate: Bool {
        ServerKinds.named(kind).map { $0.requestRules.takesSalt || $0.requestRules.hasCacheSwitch } ?? false
    }
    package private(set) var reportsLoad = false
    package private(set) var models: [ListedModel]

    /// Nil if the server does not name its models.
    ///
    /// - Parameter list: its response at `/v1/models`.
    package static func of(_ server: any ServerClient, list: BufferedHTTPResponse) async throws(TransportError) -> Self? {
        var poll = ServerPoll(server, knowledge: ServerKnowledge(), history: PollHistory(), wanted: [])
        poll.discovered = []
        guard let cards = try await poll.models(after: list) else { return nil }
        let profile = poll.history.profile
        var survey = Self(
            kind: profile?.name, isEngine: profile?.name != nil && !(profile is LiteLLM), models: cards.map(\.listed))
        guard survey.isEngine else { return survey }
        let reading = await poll.run()
        survey.models = reading.listed ?? survey.models
        survey.reportsLoad = reading.load.running != nil || reading.memory != nil
        return survey
    }
}
