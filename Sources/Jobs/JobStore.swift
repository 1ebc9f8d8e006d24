import Base
import Host
import Planning
import Trust

/// What is stored of one model's jobs.
struct JobRecord: Codable, Equatable {
    var access: SchedulerAccess
    var memory: Planner.Memory
    /// By the name of the job.
    var attachments: [String: Attachment] = [:]
}

/// Persists the models' jobs in `jobs.json`.
struct JobStore {
    static let name = "jobs.json"
    private static let maxFileBytes = 64 << 20

    private let path: String
    /// What the file holds, by model.
    private(set) var records: [String: JobRecord] = [:]

    /// Loads the file. Without it, jobs are still found by their names, and are cancelled because they can no longer attach.
    init(directory: String, log: Logger) {
        path = "\(directory)/\(Self.name)"
        guard StateDirectory.isFile(path) else { return }
        if let bytes = try? PublicFile.read(path, maximumBytes: Self.maxFileBytes),
            let found = JSONCoding.decode([String: JobRecord].self, bytes)
        {
            records = found
        } else {
            log.warning("\(path) is damaged: the models' jobs are cancelled, and replaced as needed")
        }
    }

    mutating func save(_ next: [String: JobRecord]) throws(LaunchError) {
        guard next != records else { return }
        guard let bytes = JSONCoding.encode(next) else { throw LaunchError("\(Self.name) cannot be encoded") }
        do { try SecretFile.write(path, bytes) } catch { throw LaunchError("\(Self.name) cannot be written: \(error)") }
        records = next
    }
}
