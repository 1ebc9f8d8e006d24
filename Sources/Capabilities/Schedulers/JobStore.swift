import Base
import OperatingSystem
import Scaling
import Trust

/// What is stored of one model's jobs.
struct JobRecord: Codable, Equatable {
    /// Release 0.2.0 writes none, which is version 1.
    private static let currentVersion = 2

    private var version = currentVersion
    var access: SchedulerAccess
    var memory: Planner.Memory
    /// By the name of the job.
    var attachments: [String: Attachment] = [:]
    /// The schedulers of the jobs that were submitted before `access` changed, by the name of the job.
    var formerAccess: [String: SchedulerAccess] = [:]
    /// As in `JobReplicaState`. Nil unless the site's replicas share the jobs.
    var replicaVersion: Custody.Version?
    var othersHours: [String: Double]?

    init(access: SchedulerAccess, memory: Planner.Memory) {
        self.access = access
        self.memory = memory
    }

    init(from decoder: any Decoder) throws {
        let fields = try decoder.container(keyedBy: CodingKeys.self)
        switch try fields.decodeIfPresent(Int.self, forKey: .version) ?? 1 {
        case 1: memory = try fields.decode(MemoryVersion1.self, forKey: .memory).migrated
        case Self.currentVersion:
            memory = try fields.decode(Planner.Memory.self, forKey: .memory)
            formerAccess = try fields.decode([String: SchedulerAccess].self, forKey: .formerAccess)
        default: throw DecodingError.dataCorruptedError(forKey: .version, in: fields, debugDescription: "unknown version")
        }
        access = try fields.decode(SchedulerAccess.self, forKey: .access)
        attachments = try fields.decode([String: Attachment].self, forKey: .attachments)
        replicaVersion = try fields.decodeIfPresent(Custody.Version.self, forKey: .replicaVersion)
        othersHours = try fields.decodeIfPresent([String: Double].self, forKey: .othersHours)
    }
}

/// Persists the models' jobs in `jobs.json`.
struct JobStore {
    /// A record that cannot be read costs only its own model's jobs.
    private struct Entry: Decodable {
        let record: JobRecord?

        init(from decoder: any Decoder) { record = try? JobRecord(from: decoder) }
    }

    static let name = "jobs.json"
    private static let maxFileBytes = 64 << 20

    private let path: String
    /// What the file holds, by model.
    private(set) var records: [String: JobRecord] = [:]

    /// Loads the file. Without it, jobs are still found by their names, and are cancelled because they can no longer attach.
    init(directory: String, log: Logger) {
        path = "\(directory)/\(Self.name)"
        guard StateDirectory.isFile(path) else { return }
        guard let bytes = try? PublicFile.read(path, maximumBytes: Self.maxFileBytes),
            let entries = JSONCoding.decode([String: Entry].self, bytes)
        else {
            log.warning("\(path) is damaged: the models' jobs are cancelled, and replaced as needed")
            return
        }
        records = entries.compactMapValues(\.record)
        for model in entries.keys where records[model] == nil {
            log.warning("\(path) has a damaged record, or one of a later release: its jobs are replaced; model=\(model)")
        }
    }

    mutating func save(_ next: [String: JobRecord]) throws(LaunchError) {
        guard next != records else { return }
        guard let bytes = JSONCoding.encode(next) else { throw LaunchError("\(Self.name) cannot be encoded") }
        do { try SecretFile.write(path, bytes) } catch { throw LaunchError("\(Self.name) cannot be written: \(error)") }
        records = next
    }
}
