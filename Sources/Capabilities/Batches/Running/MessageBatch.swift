import API
import APITypes
import Base
import Dialects
import LocalModels
import OperatingSystem
import ServerProfiles
import Transport

/// A batch in Anthropic's format (platform.claude.com/docs/en/api/messages/batches), converted from OpenAI's format, which nodes exchange.
struct MessageBatch {
    static let endpoint = "\(InferenceRoute.messages.path)"

    let batch: BatchObject

    var id: String { batch.id }
    var hasEnded: Bool { batch.status.isFinal }
    /// The IDs of its result files.
    var files: [String] { [batch.output_file_id, batch.error_file_id].compactMap(\.self) }

    var json: String {
        func time(_ seconds: UInt64?) -> String? { seconds.map { Timestamp.text(seconds: $0) } }
        let status = batch.status
        let counts = batch.request_counts
        let unanswered = batch.mesh.unanswered ?? 0
        let endedAt = batch.completed_at ?? batch.failed_at ?? batch.expired_at ?? batch.cancelled_at
        return JSONWriter.object { root in
            root.field("id", id)
            root.field("type", "message_batch")
            root.field("processing_status", hasEnded ? "ended" : status == .cancelling ? "canceling" : "in_progress")
            root.object("request_counts") {
                // Outcomes are reported only after the batch has ended.
                $0.field("processing", hasEnded ? 0 : counts.total)
                $0.field("succeeded", hasEnded ? counts.completed : 0)
                $0.field("errored", hasEnded ? max(0, counts.failed - unanswered) : 0)
                $0.field("canceled", status == .cancelled ? unanswered : 0)
                $0.field("expired", status == .expired ? unanswered : 0)
            }
            root.field("created_at", time(batch.created_at))
            root.field("expires_at", time(batch.expires_at))
            root.field("ended_at", time(endedAt))
            root.field("cancel_initiated_at", time(batch.cancelling_at))
            root.field("archived_at", nil as String?)
            // Relative, because clients prepend their own base URL, whatever proxies are in between.
            root.field("results_url", hasEnded ? "\(Self.endpoint)/batches/\(id)/results" : nil)
        }
    }

    // MARK: Results

    /// Converts a result line to Anthropic's format, including the newline.
    static func result(_ line: [UInt8]) -> [UInt8] {
        guard let parsed = try? WireJSON.parse(line, limits: ParseLimits(bytes: line.count)) else { return [] }
        let result: WireValue
        switch (parsed["response"]?["status_code"]?.integer, parsed["error"]?["code"]?.text) {
        case (let status?, _) where status < 300:
            result = .members(["type": .string("succeeded"), "message": parsed["response"]?["body"] ?? .null])
        case (let status?, _):
            let body = parsed["response"]?["body"]?.json ?? []
            result = errored((try? WireJSON.parse(Dialect.anthropic.reshaped(body, status: status))) ?? .null)
        case (nil, "batch_cancelled"): result = .members(["type": .string("canceled")])
        case (nil, "batch_expired"): result = .members(["type": .string("expired")])
        default:
            let message = parsed["error"]?["message"] ?? .string("the request could not be run")
            let error = WireValue.members(["type": .string("api_error"), "message": message])
            result = errored(.members(["type": .string("error"), "error": error]))
        }
        var converted = WireValue.members(["custom_id": parsed["custom_id"] ?? .null, "result": result])
        if let origin = parsed["response"]?["mesh"] { converted = converted.with("mesh", origin) }
        return converted.json + [10]
    }

    private static func errored(_ error: WireValue) -> WireValue { .members(["type": .string("errored"), "error": error]) }

    // MARK: Requests

    /// The requests of a new batch as lines of a batch's input.
    struct Lines {
        /// A part of a line.
        enum Piece {
            case text(String)
            /// A part of the request's body, in which line ends become spaces. In JSON they can only occur between tokens.
            case json(UnsafeRawBufferPointer)

            func append(to bytes: inout [UInt8]) {
                switch self {
                case .text(let text): bytes += text.utf8
                case .json(let json): bytes += json.lazy.map { $0 == 10 || $0 == 13 ? 32 : $0 }
                }
            }
        }

        private let body: UnsafeRawBufferPointer
        private var requests: [(customID: Range<Int>?, parameters: Range<Int>?)] = []
        var count: Int { requests.count }
        private(set) var models: [String] = []

        /// - Parameter body: `{"requests":[{"custom_id":"…","params":{…}}]}`.
        /// - Throws: 400 naming the request.
        init(_ body: UnsafeRawBufferPointer, _ limits: BatchInput.Limits) throws(APIError) {
            self.body = body
            var root = Members(bytes: body)
            var input = BatchInput(limits, route: .messages)
            do throws(JSONSyntaxError) {
                try JSONScanner.object(body, visitor: &root)
                guard let requests = root.requests, requests.kind == .array else {
                    throw JSONSyntaxError(
                        offset: 0, reason: "`requests` must be a list of objects with `custom_id` and `params`",
                        field: "requests")
                }
                try JSONScanner.array(body, in: requests.value) { (value, kind) throws(JSONSyntaxError) in
                    guard !input.isAborted else { return }
                    let request = JSONMembers(body, in: value, ["custom_id", "params"])
                    self.requests.append((request?["custom_id"]?.value, request?["params"]?.value))
                    var line: [UInt8] = []
                    for piece in pieces(of: count - 1, atMost: limits.lineBytes) where line.count <= limits.lineBytes {
                        piece.append(to: &line)
                    }
                    if line.last != 10 { line.append(10) }
                    line.withUnsafeBytes { input.consume($0) }
                }
            } catch { throw APIError(error) }
            input.finish()
            models = input.models
            guard let fault = input.faults.first else { return }
            let place = fault.line.map { "requests.\($0 - 1)" } ?? "requests"
            throw APIError(400, code: fault.code, parameter: place, "\(place): \(fault.message)")
        }

        /// A request's line with its line feed.
        func pieces(of index: Int, atMost bytes: Int) -> [Piece] {
            var pieces = [Piece.text(#"{"method":"POST","url":"\#(endpoint)""#)]
            for case (let name, let range?) in [
                ("custom_id", requests[index].customID), ("body", requests[index].parameters),
            ] {
                pieces.append(.text(",\"\(name)\":"))
                pieces += stride(from: range.lowerBound, to: range.upperBound, by: bytes).map {
                    .json(UnsafeRawBufferPointer(rebasing: body[$0..<min($0 + bytes, range.upperBound)]))
                }
            }
            return pieces + [.text("}\n")]
        }
    }

    private struct Members: JSONFieldVisitor {
        let bytes: UnsafeRawBufferPointer
        var requests: (value: Range<Int>, kind: JSONKind)?

        mutating func field(key: Range<Int>, value: Range<Int>, kind: JSONKind) throws(JSONSyntaxError) {
            if JSONScanner.text(bytes, in: key) == "requests" { requests = (value, kind) }
        }
    }
}
