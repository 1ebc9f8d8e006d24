/// Hands jobs to a scheduler. It decides nothing. Each call blocks until the scheduler has answered.
package protocol Launcher: Sendable {
    /// - Returns: the scheduler's id of the job.
    /// - Throws: also if it is unknown whether the job exists.
    func submit(_ submission: Submission) throws(LaunchError) -> String
    /// Asks the scheduler whether it would run a job, without running it.
    ///
    /// - Returns: its answer; nil if it has no way to be asked.
    func dryRun(_ submission: Submission) throws(LaunchError) -> String?
    /// - Parameter ids: jobs of which the caller wants to know how they have ended, if they have.
    func list(following ids: [String]) throws(LaunchError) -> JobListing
    /// Also succeeds if the job has already ended.
    func cancel(id: String) throws(LaunchError)
    /// The end of a job's log.
    func log(ofJobNamed name: String) throws(LaunchError) -> String
}

package struct Submission: Sendable {
    package var name: String
    package var model: String
    /// A JSON object that tells the job how to reach its node, and holds its token.
    package var contact: String
    /// A JSON array that tells it the same of that node's replicas.
    package var replicas = "[]"
    /// A launcher that has the model's recipe itself ignores this one.
    package var recipe: JobRecipe
    package var constraints = JobConstraints()

    package init(name: String, model: String, contact: String, recipe: JobRecipe) {
        self.name = name
        self.model = model
        self.contact = contact
        self.recipe = recipe
    }
}

/// What a job runs, and what it asks of the scheduler.
package struct JobRecipe: Codable, Equatable, Sendable {
    /// Shell commands that prepare the server's environment.
    package var setup: String?
    /// The server's program and arguments, with `{socket}` or `{port}`.
    package var command: [String] = []
    /// A shared job has these instead, by model.
    package var commands: [String: [String]]?
    /// How many GPUs a shared job is declared to have.
    package var gpus: Int?
    /// The part of a GPU's memory that the servers of a shared job divide; nil for the job's default.
    package var gpuMemoryFraction: Double?
    /// Shell commands that a shared job runs for one GPU, and that fail if it is faulty.
    package var gpuCheck: String?
    /// Arguments of `sbatch` or `qsub`.
    package var options: [String] = []
    package var walltimeSeconds = 14_400

    package init() {}
}

/// What the planner asks for one job, beyond the model's recipe.
package struct JobConstraints: Codable, Equatable, Sendable {
    /// Set if the recipe's walltime does not fit before maintenance. The scheduler may choose any in this range.
    package var walltimeSeconds: ClosedRange<Int>?
    /// Lists of hosts, as the scheduler has written them.
    package var avoidedHosts: [String] = []

    package init() {}
}

/// What is known of a recipe that a launcher has itself.
package struct RecipeSummary: Equatable, Sendable {
    package var digest: String
    package var walltimeSeconds: Int?
    /// For a shared job: the digests of its commands by model, and of all else.
    package var commands: [String: String] = [:]
    package var base: String?

    package init(digest: String, walltimeSeconds: Int?) {
        self.digest = digest
        self.walltimeSeconds = walltimeSeconds
    }
}

/// What a node expects of a recipe that a launcher has itself.
package enum RecipeExpectation: Sendable {
    /// A model's own jobs, with its name at the server.
    case own(upstreamModel: String)
    /// A shared job, with those names by the models' ids.
    case shared(upstreamModels: [String: String])
}

package struct JobListing: Sendable {
    /// Jobs of this account, and no others. A job that it lacks may still exist.
    package var reports: [JobReport]
    package var recipe: @Sendable (_ model: String) -> RecipeSummary? = { _ in nil }
    /// Why the recipe of a model or a shared job cannot serve its models.
    /// Its last parameter is the folder with the node's own copies of recipes.
    package var recipeFault: @Sendable (_ name: String, RecipeExpectation, _ copies: String?) -> String? = { _, _, _ in nil }

    package init(_ reports: [JobReport]) { self.reports = reports }
}

package struct LaunchError: Error, Equatable {
    package let message: String
    /// What to do, if the way to the scheduler has failed and not the scheduler.
    package let advice: String?

    package init(_ message: String, advice: String? = nil) {
        self.message = message
        self.advice = advice
    }
}
