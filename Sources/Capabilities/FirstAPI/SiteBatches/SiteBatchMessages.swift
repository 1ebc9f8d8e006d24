import API
import APITypes
import Base
import OperatingSystem

/// A FIRST batch request: run a file of requests that is on a site's file system.
struct SiteBatchRequest: Equatable, Sendable {
    var inputFile: String
    var model: String
    /// The output directory; nil lets the function choose.
    var outputFolder: String?

    /// Maximum size of the request body.
    static let maxBytes = 16_384
}

extension SiteBatchRequest {
    /// Parses a body as FIRST does, allowing only these three members.
    ///
    /// - Throws: 422 listing each error.
    init(_ body: [UInt8]) throws(APIError) {
        guard let value = try? WireJSON.parse(body), let members = value.pairs else {
            throw APIError([.init(field: "body", message: "Input should be a valid dictionary", type: "dict_type")])
        }
        var faults: [FirstControlFields.Fault] = []
        func text(_ name: String, isRequired: Bool) -> String? {
            guard let value = value[name], isRequired || !value.isNull else {
                if isRequired { faults.append(.init(field: name, message: "Field required", type: "missing")) }
                return nil
            }
            guard let text = value.text else {
                faults.append(.init(field: name, message: "Input should be a valid string", type: "string_type"))
                return nil
            }
            if text.isEmpty {
                faults.append(
                    .init(field: name, message: "String should have at least 1 character", type: "string_too_short"))
            }
            return text
        }
        let input = text("input_file", isRequired: true)
        let model = text("model", isRequired: true)
        outputFolder = text("output_folder_path", isRequired: false)
        let known = ["input_file", "model", "output_folder_path"]
        for case let name? in members.map(\.key.text) where !known.contains(name) {
            let field = String(name.prefix(100))
            faults.append(.init(field: field, message: "Extra inputs are not permitted", type: "extra_forbidden"))
        }
        guard let input, let model, faults.isEmpty else { throw APIError(Array(faults.prefix(20))) }
        inputFile = input
        self.model = model
    }
}

/// A site batch as its node reports it to other nodes, and as FIRST's users see it.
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

    /// The response to the request that created the batch.
    var creationJSON: String {
        JSONWriter.object {
            $0.field("batch_id", id)
            $0.field("input_file", inputFile)
            $0.field("output_folder_path", outputFolder)
            $0.field("task_ids", task ?? "")
            $0.field("status", state.rawValue)
        }
    }

    /// Writes the list entry: FIRST's members, then the extra ones.
    func describe(_ writer: inout JSONWriter) {
        func time(_ seconds: UInt64?) -> String? { seconds.map { Timestamp.text(seconds: $0) } }
        writer.object {
            $0.field("id", id)
            $0.field("cluster", cluster)
            $0.field("framework", framework)
            $0.field("input_file", inputFile)
            // The submission time, as in FIRST, whose scripts expect a value.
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
            $0.value(json: Self.reencoded(progress))
            $0.field("error", failure)
        }
    }

    var firstJSON: String { JSONWriter.text(describe) }

    /// The function's result, as JSON.
    ///
    /// - Throws: FIRST's 400 if there is no result yet, or there will be none.
    func resultForFirst() throws(APIError) -> String {
        switch state {
        case .pending, .running:
            throw APIError(400, code: "batch_ongoing", "Batch not completed yet. Results not ready.")
        case .completed: return Self.reencoded(result)
        case .failed: throw APIError(400, code: "batch_failed", "Batch failed: \(failure ?? "unknown reason")")
        case .cancelled: throw APIError(400, code: "batch_cancelled", "Batch was cancelled. There are no results.")
        }
    }

    /// Re-encodes JSON from another node; anything invalid becomes `null`.
    private static func reencoded(_ json: String?) -> String {
        guard let json, let value = try? WireJSON.parse(json) else { return "null" }
        return String(decoding: value.json, as: UTF8.self)
    }
}
