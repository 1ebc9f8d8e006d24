import API
import APITypes
import Dialects
import Storage

/// The batches that a node knows, and the limits on their number.
struct BatchList {
    struct Limits: Sendable, Equatable {
        /// Maximum number of a user's unfinished batches, and of their unfinished background responses.
        var batchesPerUser: Int
        var responsesPerUser: Int
        /// Maximum number of both kinds together at the node, and of the bytes that they hold while they wait.
        var perNode = 20_000
        var bytesPerNode = 256 << 20
    }

    /// Maximum number of finished batches stored per user.
    static let maxFinishedPerUser = 1000
    private static let retryAfterSeconds = 60

    private let limits: Limits
    private(set) var jobs: [String: BatchJob] = [:]
    private var idsBySubject: [String: Set<String>] = [:]
    /// The batches being created, by ID.
    private var reserved: [String: BatchManifest] = [:]
    /// The memory of each batch that is being created or has not ended, and its sum.
    private var unfinishedBytes: [String: Int] = [:]
    private var totalBytes = 0

    init(_ limits: Limits) { self.limits = limits }

    /// Reserves room for a batch before any work is done. Must be followed by `add` or `release`.
    ///
    /// - Returns: a finished batch to evict, or nil if there is room.
    /// - Throws: 429 if the user is at their limit, 503 if the node is at its own.
    mutating func reserve(_ manifest: BatchManifest) throws(APIError) -> BatchJob? {
        let isResponse = manifest.response != nil
        let subject = manifest.owner.subject
        let owned = (idsBySubject[subject] ?? []).compactMap { jobs[$0] }.filter { $0.isResponse == isResponse }
        let ended = owned.filter { $0.state.status.isFinal }
        let beingCreated = reserved.values.count { $0.owner.subject == subject && ($0.response != nil) == isResponse }
        let count = owned.count - ended.count + beingCreated
        guard count < (isResponse ? limits.responsesPerUser : limits.batchesPerUser) else {
            throw Self.userLimitError(count: count, isResponse: isResponse)
        }
        let bytes = manifest.heldBytes(lines: manifest.requests)
        guard unfinishedBytes.count < limits.perNode, totalBytes + bytes <= limits.bytesPerNode else {
            throw APIError(
                503, type: "server_error", code: "too_much_waiting_work",
                "this node has \(unfinishedBytes.count) unfinished batches and background responses, and no room for more: "
                    + "try again later, or at another node",
                retryAfterSeconds: Self.retryAfterSeconds)
        }
        reserved[manifest.id] = manifest
        setBytes(bytes, of: manifest.id)
        return ended.count < Self.maxFinishedPerUser ? nil : ended.min { $0.id < $1.id }
    }

    private static func userLimitError(count: Int, isResponse: Bool) -> APIError {
        var error = APIError(
            429, type: "rate_limit_error", code: isResponse ? "too_many_background_responses" : "too_many_batches",
            "you have \(count) unfinished \(isResponse ? "background responses" : "batches") on this node, which is the limit: "
                + "wait for one to finish, or cancel one")
        error.isFinal = true
        return error
    }

    /// Releases the room of a batch that was not created.
    mutating func release(_ manifest: BatchManifest) {
        reserved[manifest.id] = nil
        setBytes(nil, of: manifest.id)
    }

    /// Adds a batch. One that was stored earlier needs no reservation, and may exceed the limits.
    mutating func add(_ job: BatchJob) {
        reserved[job.id] = nil
        jobs[job.id] = job
        idsBySubject[job.manifest.owner.subject, default: []].insert(job.id)
        recount(job)
    }

    /// Call it when a batch's lines have been counted, and when it has ended.
    mutating func recount(_ job: BatchJob) {
        let state = job.state
        let isUnfinished = jobs[job.id] != nil && !state.status.isFinal
        setBytes(isUnfinished ? job.manifest.heldBytes(lines: state.lines ?? job.manifest.requests) : nil, of: job.id)
    }

    /// - Returns: false if it was not in the list.
    mutating func remove(_ job: BatchJob) -> Bool {
        guard jobs.removeValue(forKey: job.id) != nil else { return false }
        let subject = job.manifest.owner.subject
        idsBySubject[subject]?.remove(job.id)
        if idsBySubject[subject]?.isEmpty == true { idsBySubject[subject] = nil }
        setBytes(nil, of: job.id)
        return true
    }

    private mutating func setBytes(_ bytes: Int?, of id: String) {
        totalBytes += (bytes ?? 0) - (unfinishedBytes[id] ?? 0)
        unfinishedBytes[id] = bytes
    }
}

extension BatchManifest {
    /// The memory that any waiting batch takes, as `scripts/bench waiting` measures it.
    private static let baseBytes = 4096

    /// The memory that the batch holds while it waits.
    fileprivate func heldBytes(lines: Int?) -> Int {
        Self.baseBytes + (response?.object.byteCount ?? 0) + (lines ?? 0) * MemoryLayout<BatchInput.Position>.stride
    }
}
