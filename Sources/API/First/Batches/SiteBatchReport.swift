import Base
import FoundationEssentials
import Globus
import Storage

/// A batch as the node that keeps it tells others, and as users of FIRST see it.
struct SiteBatchReport: Codable, Sendable, Equatable {
    var id: String
    var cluster: String
    var framework: String
    var model: String
    var inputFile: String
    var outputFolder: String?
    var task: String?
    var state: SiteBatch.State
    /// Seconds since 1970.
    var createdAt: UInt64
    var startedAt: UInt64?
    var endedAt: UInt64?
    /// JSON.
    var progress: String?
    var result: String?
    var failure: String?

    init(_ batch: SiteBatch) {
        id = batch.id
        cluster = batch.cluster
        framework = batch.framework
        model = batch.model
        inputFile = batch.inputFile
        outputFolder = batch.outputFolder
        task = batch.task
        state = batch.state
        createdAt = batch.createdAt
        startedAt = batch.startedAt
        endedAt = batch.endedAt
        progress = batch.progress
        result = batch.result
        failure = batch.failure
    }

    /// The answer to whoever began it.
    var begun: String {
        JSONWriter.object {
            $0.field("batch_id", id)
            $0.field("input_file", inputFile)
            $0.field("output_folder_path", outputFolder)
            $0.field("task_ids", task ?? "")
            $0.field("status", state.rawValue)
        }
    }

    /// As it stands in the list: FIRST's members, and what else is known.
    func describe(_ writer: inout JSONWriter) {
        func time(_ seconds: UInt64?) -> String? { seconds.map { Timestamp.text(seconds: $0) } }
        writer.object {
            $0.field("id", id)
            $0.field("cluster", cluster)
            $0.field("framework", framework)
            $0.field("input_file", inputFile)
            // When it was handed over, as FIRST has it, whose scripts expect a time.
            $0.field("in_progress_at", time(createdAt))
            $0.field("completed_at", state == .completed ? time(endedAt) : nil)
            $0.field("failed_at", state == .failed ? time(endedAt) : nil)
            $0.field("status", state.rawValue)
            $0.field("batch_id", id)
            $0.field("model", model)
            $0.field("output_folder_path", outputFolder)
            $0.field("started_at", time(startedAt))
            $0.field("cancelled_at", state == .cancelled ? time(endedAt) : nil)
            $0.key("progress")
            $0.value(json: Self.checked(progress))
            $0.field("error", failure)
        }
    }

    var firstJSON: String {
        var writer = JSONWriter()
        describe(&writer)
        return writer.text
    }

    /// What the function returned, as JSON.
    ///
    /// - Throws: 400 in FIRST's words while there is nothing, or where there never will be.
    func resultForFirst() throws(APIError) -> String {
        switch state {
        case .pending, .running:
            throw APIError(400, code: "batch_ongoing", "Batch not completed yet. Results not ready.")
        case .completed: return Self.checked(result)
        case .failed: throw APIError(400, code: "batch_failed", "Batch failed: \(failure ?? "nobody knows why")")
        case .cancelled: throw APIError(400, code: "batch_cancelled", "Batch was cancelled. There are no results.")
        }
    }

    /// What another node sends stands in an answer only if it is JSON.
    private static func checked(_ json: String?) -> String {
        guard let json, let value = try? WireJSON.parse(json) else { return "null" }
        return String(decoding: value.json, as: UTF8.self)
    }
}
