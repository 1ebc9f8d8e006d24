/// What one server takes of a shared job: whole GPUs, or a share of one.
package struct GPUNeed: Codable, Sendable, Hashable, Comparable {
    /// Shares are counted in thousandths, so that they add up exactly.
    package static let whole = 1000

    package let count: Int
    /// Its share of each of them.
    package let share: Int

    /// - Parameter gpus: a whole number, or less than one.
    package init(gpus: Double) {
        count = max(Int(gpus), 1)
        share = min(Int((gpus * Double(Self.whole)).rounded()), Self.whole)
    }

    package var total: Int { count * share }
    package var gpus: Double { Double(total) / Double(Self.whole) }

    package static func < (a: Self, b: Self) -> Bool { a.total < b.total }

    /// How many jobs these servers take if the largest are placed first, each where it fits first.
    package static func jobs(for needs: [GPUNeed], gpusPerJob: Int) -> Int {
        var jobs: [[Int]] = []
        for need in needs.sorted(by: >) where need.count <= gpusPerJob {
            func fitting(_ held: [Int]) -> [Int] { held.indices.filter { held[$0] + need.share <= whole } }
            let job = jobs.firstIndex { fitting($0).count >= need.count } ?? jobs.count
            if job == jobs.count { jobs.append(Array(repeating: 0, count: gpusPerJob)) }
            for gpu in fitting(jobs[job]).prefix(need.count) { jobs[job][gpu] += need.share }
        }
        return jobs.count
    }
}

/// The place of a server in a shared job.
package struct GPUAssignment: Codable, Sendable, Equatable {
    /// The shared job's name, and the number of its run.
    package let job: String
    package let run: UInt64
    /// Positions among the job's GPUs, and the share of each.
    package let gpus: [Int]
    package let share: Int
    /// When it was given, by the planner's time and by the walltime that the job had used.
    package var since: Double
    var jobSeconds: Double
    /// Set if the job has only the model's earlier command: the digest of the settings by which the server really runs.
    var earlierRecipe: String?
}

/// A server that a shared job is to run, or runs.
package struct ServerOrder: Codable, Sendable, Equatable {
    package let name: String
    package let model: String
    package let gpus: [Int]
    package let share: Int

    package init(name: String, model: String, gpus: [Int], share: Int) {
        self.name = name
        self.model = model
        self.gpus = gpus
        self.share = share
    }
}

/// What a shared job reports of itself.
package struct JobInventory: Decodable, Sendable, Equatable {
    /// How many GPUs it has found; nil if nothing on its host says so.
    package var gpus: Int?
    /// A digest of each command that it can start, by model.
    package var commands: [String: String]
    /// The servers of which any process is left.
    package var servers: [ServerOrder] = []
    /// How those have ended that are still ordered, by name.
    package var ended: [String: String] = [:]
    /// The names of its GPUs, by position; nil if nothing on its host names them.
    package var names: [String]?
    /// Why GPUs have failed the site's check, by position.
    package var faulty: [Int: String] = [:]

    package init(commands: [String: String]) { self.commands = commands }

    /// Its texts reach logs and users, and its numbers are added up.
    package var isValid: Bool {
        func isPlain(_ text: String) -> Bool {
            text.utf8.count <= 512 && text.utf8.allSatisfy { (0x20...0x7e).contains($0) }
        }
        return ended.values.allSatisfy(isPlain) && (names ?? []).allSatisfy(isPlain)
            && faulty.values.allSatisfy(isPlain)
            && servers.allSatisfy { isPlain($0.model) && (1...GPUNeed.whole).contains($0.share) }
    }
}
