/// What a shared job is submitted with. A job that has all that the settings ask for stays, whatever else it has.
package struct JobContents: Codable, Sendable, Equatable {
    package struct Model: Codable, Sendable, Equatable {
        /// A digest of its command and its size.
        let recipe: String
        let need: GPUNeed
        /// A digest of its command, if an endpoint has fixed that.
        package var endpointCommand: String?

        /// Nil unless the settings are those of a model in a shared job.
        package init?(_ settings: Planner.Settings) {
            guard let tenancy = settings.tenancy else { return nil }
            recipe = settings.recipe
            need = tenancy.need
        }

        /// A command may leave the endpoint's recipe before its model leaves the node's settings.
        func serves(as wanted: Model) -> Bool {
            recipe == wanted.recipe && endpointCommand == wanted.endpointCommand ?? endpointCommand
        }
    }

    /// A digest of everything but the models.
    let base: String
    /// By id.
    let models: [String: Model]

    package init(base: String, models: [String: Model]) {
        self.base = base
        self.models = models
    }

    func includes(_ other: JobContents) -> Bool {
        base == other.base && other.models.allSatisfy { models[$0.key]?.serves(as: $0.value) == true }
    }
}

extension Job {
    /// Whether it needs no replacement under these settings.
    func isCurrent(under settings: Planner.Settings) -> Bool {
        if recipe == settings.recipe || assignment?.earlierRecipe == settings.recipe { return true }
        guard let contents, let wanted = settings.contents else { return false }
        return contents.includes(wanted)
    }
}
