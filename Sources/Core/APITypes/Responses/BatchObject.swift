// swift-format-ignore-file: AlwaysUseLowerCamelCase
import Base

/// The status of a batch, as OpenAI defines it (platform.openai.com/docs/api-reference/batch/object).
package enum BatchStatus: String, Codable, Sendable, CaseIterable {
    /// The input is being validated.
    case validating
    case inProgress = "in_progress"
    /// Every line has a result or the batch expired, and the result files are being assembled.
    case finalizing
    case completed
    /// The input failed validation.
    case failed
    /// The completion window ended before every line had a result.
    case expired
    case cancelling, cancelled

    /// Whether this status is terminal.
    package var isFinal: Bool {
        switch self {
        case .completed, .failed, .expired, .cancelled: true
        case .validating, .inProgress, .finalizing, .cancelling: false
        }
    }
}

/// OpenAI's batch object (platform.openai.com/docs/api-reference/batch/object), with extra details under `mesh`.
package struct BatchObject: Codable, Sendable {
    package struct Fault: Codable, Sendable {
        var code: String
        package var line: Int?
        package var message: String
        var param: String?

        package init(code: String, line: Int?, message: String, param: String?) {
            self.code = code
            self.line = line
            self.message = message
            self.param = param
        }
    }

    package struct Faults: Codable, Sendable {
        var object = "list"
        package var data: [Fault]

        package init(_ faults: [Fault]) { data = faults }
    }

    package struct Counts: Codable, Sendable {
        package var total = 0
        package var completed = 0
        package var failed = 0
    }

    /// Batches do not count cached or reasoning tokens.
    package struct Usage: Codable, Sendable {
        struct InputDetails: Codable { var cached_tokens = 0 }
        struct OutputDetails: Codable { var reasoning_tokens = 0 }

        package var input_tokens = 0
        var input_tokens_details = InputDetails()
        package var output_tokens = 0
        var output_tokens_details = OutputDetails()
        package var total_tokens = 0
    }

    package struct Content: Codable, Sendable {
        /// Why the first line that failed did so.
        @Omitted package var failure: String?
        @Omitted package var table: Table?
    }

    package struct Table: Codable, Sendable {
        package var prompt_start: String?
        package var partial = false
        package var rows = 0
        package var question = 0
        @Omitted package var file: String?
        package var format: String
        @Omitted package var from_workbook: Bool?

        package init(format: String) { self.format = format }
    }

    package var id: String
    var object = "batch"
    package var endpoint = ""
    package var model: String?
    package var errors: Faults?
    package var input_file_id = ""
    package var completion_window = ""
    package var status: BatchStatus
    package var output_file_id: String?
    package var error_file_id: String?
    package var created_at: UInt64 = 0
    package var expires_at: UInt64 = 0
    package var in_progress_at: UInt64?
    package var finalizing_at: UInt64?
    package var completed_at: UInt64?
    package var failed_at: UInt64?
    package var expired_at: UInt64?
    package var cancelling_at: UInt64?
    package var cancelled_at: UInt64?
    package var request_counts = Counts()
    package var usage = Usage()
    package var metadata: [String: String]?
    package var mesh: Merged<BatchProgress, Content>

    package init(id: String, status: BatchStatus, progress: BatchProgress, failure: String?, table: Table?) {
        self.id = id
        self.status = status
        mesh = Merged(progress, Content(failure: failure, table: table))
    }
}

/// How far a batch is. It tells nothing of the batch's content.
package struct BatchProgress: Codable, Sendable {
    package struct Tokens: Codable, Sendable {
        package var input = 0
        package var output = 0
    }

    package struct Site: Codable, Sendable {
        package var site: String
        var lines: Int
        package var tokensPerSecond: Double

        package init(site: String, lines: Int, tokensPerSecond: Double) {
            self.site = site
            self.lines = lines
            self.tokensPerSecond = tokensPerSecond
        }
    }

    package struct Wait: Codable, Sendable {
        package var code: String
        package var message: String

        package init(code: String, message: String) {
            self.code = code
            self.message = message
        }
    }

    package var lines = 0
    package var done = 0
    package var failed = 0
    package var unanswered: Int?
    package var tokens = Tokens()
    package var linesPerSecond = 0.0
    package var etaSeconds: Double?
    package var sites: [Site] = []
    /// The variant that the batch keeps, as in `X-Mesh-Variant`.
    package var variant: String?
    package var waiting: Wait?

    package init() {}
}

/// `GET /mesh/batches`: all users' batches at a node, for its operators.
package struct NodeBatches: Codable, Sendable {
    package struct Batch: Codable, Sendable {
        package var id: String
        var user: String
        package var model: String?
        package var status: BatchStatus
        package var created_at: UInt64
        var mesh: BatchProgress

        package init(_ batch: BatchObject, of user: String) {
            id = batch.id
            self.user = user
            model = batch.model
            status = batch.status
            created_at = batch.created_at
            mesh = batch.mesh.first
        }
    }

    package var data: [Batch]

    package init(_ batches: [Batch]) { data = batches }
}
