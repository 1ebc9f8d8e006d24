import API
import APITypes
import Base
import LocalModels
import Transport

/// Collects the fields of a file upload form, in any order.
struct UploadForm {
    /// OpenAI's purposes. Files that are not for batches are only stored.
    static let purposes = ["batch", "user_data", "assistants", "fine-tune", "vision", "evals"]
    private static let maxFieldBytes = 4096
    /// Maximum number of fields beside the file. They are held in memory.
    static let maxFields = 64
    static let maxNameBytes = 255

    private var input: BatchInput
    private let decoder = TextDecoder()
    /// The file's first bytes, which may show what it is if it is not text.
    private var start: [UInt8] = []
    private var textError: TextError?
    private var fields: [String: [UInt8]] = [:]
    private var field: String?
    private(set) var name = ""
    private(set) var fileBytes = 0
    private var hasFile = false
    private(set) var isComplete = false

    init(_ limits: BatchInput.Limits) { input = BatchInput(limits) }

    /// The size of the line that waits for its end.
    var heldBytes: Int { input.heldBytes }

    /// Whether the next bytes may be those that make the decoder load a converter.
    var mayLoadConverter: Bool { mayBeForBatches && fileBytes < TextDecoder.maxCharacterBytes }

    private func text(_ name: String) -> String? { fields[name].map { String(decoding: $0, as: UTF8.self) } }
    var purpose: String { text("purpose") ?? "" }
    private var mayBeForBatches: Bool { fields["purpose"] == nil || purpose == "batch" }

    /// The route of a batch's lines.
    var endpoint: String? { purpose == "batch" ? input.route?.path.description : nil }

    /// The requested retention; nil for the site's.
    var expirySeconds: UInt64? { text("expires_after[seconds]").flatMap { UInt64($0) } }

    /// - Returns: the file bytes to write, if any.
    /// - Throws: 400 for a malformed form.
    mutating func consume(_ event: FormReader.Event) throws(HTTPSyntaxError) -> [UInt8]? {
        switch event {
        case .part(let name, let fileName):
            guard name != "file" || !hasFile, fields[name] == nil else {
                throw HTTPSyntaxError(status: 400, reason: "the form has two fields with the same name")
            }
            field = name
            if name == "file" {
                hasFile = true
                self.name = Self.sanitized(fileName ?? "file")
            } else {
                guard fields.count < Self.maxFields else {
                    throw HTTPSyntaxError(
                        status: 400, reason: "the form has more than \(Self.maxFields) fields besides its file")
                }
                fields[name] = []
            }
        case .content(let chunk):
            guard let field else { return nil }
            if field == "file" {
                fileBytes += chunk.count
                if mayBeForBatches { check(chunk, isLast: false) }
                return chunk
            }
            fields[field]? += chunk
            guard fields[field]?.count ?? 0 <= Self.maxFieldBytes else {
                throw HTTPSyntaxError(status: 400, reason: "a field of the form is too long")
            }
        case .partEnd:
            if field == "file", mayBeForBatches { check([], isLast: true) }
            field = nil
        case .end: isComplete = true
        }
        return nil
    }

    private mutating func check(_ chunk: [UInt8], isLast: Bool) {
        start += chunk.prefix(ForeignFormat.maxSignatureBytes - start.count)
        guard textError == nil, !input.isAborted else { return }
        do {
            let text = try decoder.decode(chunk, isLast: isLast)
            text.withUnsafeBytes { input.consume($0) }
        } catch { textError = error }
    }

    /// Removes control characters from a file name and limits its length.
    private static func sanitized(_ name: String) -> String {
        var sanitized = String(
            String.UnicodeScalarView(name.unicodeScalars.filter { $0.properties.generalCategory != .control }))
        while sanitized.utf8.count > maxNameBytes { sanitized.removeLast() }
        return sanitized.isEmpty ? "file" : sanitized
    }

    /// Validates the completed form.
    ///
    /// - Throws: 400; for a batch's input, the message has the line numbers.
    mutating func validate() throws(APIError) {
        guard hasFile else { throw .invalidParameter("file", "the form has no field `file`") }
        guard Self.purposes.contains(purpose) else {
            throw .invalidParameter("purpose", "`purpose` must be one of \(Self.purposes.joined(separator: ", "))")
        }
        if text("expires_after[anchor]") != nil || text("expires_after[seconds]") != nil {
            guard text("expires_after[anchor]") == "created_at", let seconds = expirySeconds,
                CreateBatchRequest.expirySecondsRange.contains(Int64(clamping: seconds))
            else {
                throw .invalidParameter(
                    "expires_after", "`expires_after` must have the anchor created_at and 3600 to 2592000 seconds")
            }
        }
        guard purpose == "batch" else { return }
        input.finish()
        let faults = textError.map { [fault(for: $0)] } ?? input.faults
        guard let first = faults.first else { return }
        let listed = faults.prefix(Self.maxReportedFaults).map { fault in
            (fault.line.map { "line \($0): " } ?? "") + fault.message
        }
        let more = faults.count - listed.count
        let mistakes = listed + (more > 0 ? ["and \(more) lines more"] : [])
        var error = APIError(400, code: first.code, parameter: first.parameter ?? "file", mistakes.joined(separator: "; "))
        error.members = JSONWriter.object { $0.field("mistakes", mistakes) }
        throw error
    }

    private func fault(for error: TextError) -> BatchFault {
        if let advice = ForeignFormat.advice(forStart: start) { return BatchFault("unsupported_file", advice) }
        return BatchFault("invalid_encoding", error.description)
    }

    private static let maxReportedFaults = 10
}
