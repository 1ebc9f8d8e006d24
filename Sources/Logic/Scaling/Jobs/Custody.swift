/// Decides which of a site's replicas owns a model's jobs, or a shared job. Each decides by itself, from what those that it reaches say.
///
/// The others follow: they have a copy of the owner's record, and use its jobs. So one of them can go on as the owner would after a restart.
package struct Custody: Codable, Sendable, Equatable {
    /// Tells a later record of the jobs from an earlier one.
    package struct Version: Codable, Sendable, Comparable {
        /// It grows with each change of the owner.
        var term: UInt32 = 0
        /// Two replicas that are cut off from each other may begin the same term.
        package internal(set) var owner = ""
        var revision: UInt64 = 0

        package init() {}

        /// The version of the jobs that a node submitted before it became a replica.
        package init(ofOwnJobsAt node: String) { owner = node }

        package static func < (left: Version, right: Version) -> Bool {
            (left.term, left.owner, left.revision) < (right.term, right.owner, right.revision)
        }
    }

    package enum Fitness: Int, Codable, Sendable, Comparable {
        /// It is about to stop, or no longer has the model.
        case leaving
        /// It could not submit a job now, or a job does not reach it.
        case impaired
        case fit

        package static func < (left: Fitness, right: Fitness) -> Bool { left.rawValue < right.rawValue }
    }

    package let node: String
    /// The version of this replica's record of the jobs.
    package var version: Version
    package var fitness = Fitness.fit
    package private(set) var isOwner = false

    package init(node: String, version: Version) {
        self.node = node
        self.version = version
    }

    /// An owner stays unless another replica is fitter. It then lets go first, so that the other begins with its last record.
    ///
    /// - Parameter others: the replicas that have the same jobs, and have been heard lately.
    package mutating func decide(among others: [Custody]) {
        guard others.allSatisfy({ $0.version <= version }) else {
            isOwner = false
            return
        }
        if isOwner {
            isOwner = version.owner == node && others.allSatisfy { $0.fitness <= fitness }
            if !isOwner { revise() }
            return
        }
        guard others.allSatisfy({ !$0.isOwner && isPreferred(to: $0) }) else { return }
        isOwner = true
        version.term &+= 1
        version.owner = node
        version.revision = 0
    }

    /// Among the fittest, the last owner goes on. The name breaks a tie.
    private func isPreferred(to other: Custody) -> Bool {
        guard fitness == other.fitness else { return fitness > other.fitness }
        if version.owner == node || version.owner == other.node { return version.owner == node }
        return node < other.node
    }

    /// The owner has changed its record.
    package mutating func revise() { version.revision &+= 1 }

    /// This replica has taken a later record.
    package mutating func follow(_ later: Version) {
        version = later
        isOwner = false
    }
}

extension Planner {
    /// Takes the memory of the replica that owns the jobs. Live jobs that it lacks are kept, so that they can be handed over.
    ///
    /// - Returns: the names of those.
    package mutating func follow(_ owners: Memory) -> Set<String> {
        let known = Set(owners.jobs.map(\.name))
        let unknown = memory.jobs.filter { !$0.hasEnded && !known.contains($0.name) }
        // Each replica names its jobs by its own prefix, or one that is cut off would cancel the other's as strays.
        let prefix = memory.prefix
        memory = owners
        memory.prefix = prefix
        memory.jobs += unknown
        return Set(unknown.map(\.name))
    }

    /// Takes in the live jobs that only another replica has on record.
    ///
    /// - Returns: their names.
    package mutating func adoptJobs(of other: Memory) -> Set<String> {
        let known = Set(memory.jobs.map(\.name))
        let unknown = other.jobs.filter { !$0.hasEnded && !known.contains($0.name) }
        memory.jobs += unknown
        return Set(unknown.map(\.name))
    }

    /// Leaves all jobs to another replica, without ending them.
    package mutating func forgetJobs() { memory.jobs = [] }
}
