import Routing
import Storage
import Transport

/// One request of a batch's input: `{"custom_id":"…","method":"POST","url":"/v1/…","body":{…}}`. Ranges are into its line.
struct BatchLine {
    /// In its quotes.
    let customID: Range<Int>
    let body: Range<Int>
    let route: InferenceRoute
    /// What routing must know of the body; ranges are into that.
    let scan: InferenceBody
    /// As the body names it.
    let model: String

    /// Routes that a batch may be for.
    static let routes: [InferenceRoute] = [.chat, .completions, .embeddings, .responses, .rerank, .score, .messages]
    static let allowed = routes.map(\.path.description).joined(separator: ", ")
    static let customIDBytesAllowed = 512

    /// The route that an address names; nil: no batch may be for it.
    static func route(_ url: String) -> InferenceRoute? {
        if let route = routes.first(where: { $0.path.description == url }) { return route }
        // Files that were written for another service may name its host.
        let path = url.hasPrefix("https://") ? String(url.dropFirst(8).drop { $0 != "/" }) : url
        return RouteTable.correct(path)?.entry.route.inference.flatMap { routes.contains($0) ? $0 : nil }
    }

    /// - Throws: what is wrong with it; the number of the line is the caller's to add.
    init(_ line: UnsafeRawBufferPointer) throws(BatchFault) {
        var members = Members(line: line)
        do throws(JSONSyntaxError) { try JSONScanner.object(line, visitor: &members) } catch {
            // A byte order mark, or the zero byte that ASCII has in UTF-16.
            if line.starts(with: [0xFF, 0xFE]) || line.starts(with: [0xFE, 0xFF]) || line.prefix(2).contains(0) {
                throw BatchFault("invalid_json_line", parameter: nil, "this line seems to be UTF-16: save the file as UTF-8")
            }
            throw BatchFault(
                error.field == nil ? "invalid_json_line" : "duplicate_field", parameter: error.field,
                error.field == nil
                    ? "this line is no JSON object: \(error.reason) (at byte \(error.offset))"
                        // As tools write it that spread JSON over lines.
                        + (error.offset == line.count ? "; a request stands on one line, whole" : "") : error.reason)
        }
        guard let customID = members.customID else {
            throw .missing("custom_id", "a text by which you find its answer")
        }
        guard members.method == "POST" else {
            throw BatchFault("invalid_method", parameter: "method", "`method` must be POST")
        }
        guard let route = Self.route(members.url ?? "") else {
            throw BatchFault(
                "invalid_url", parameter: "url",
                members.url.map { "`url` is \($0.prefix(200)), and must be one of \(Self.allowed)" }
                    ?? "`url` is missing: one of \(Self.allowed)")
        }
        guard let body = members.body else { throw .missing("body", "the request, an object") }
        let bytes = UnsafeRawBufferPointer(rebasing: line[body])
        do throws(JSONSyntaxError) { scan = try InferenceBody.scan(bytes) } catch {
            throw BatchFault("invalid_value", parameter: error.field ?? "body", "the body is not a request: \(error.reason)")
        }
        guard let model = scan.model, !model.isEmpty else { throw .missing("model", "in the body") }
        do throws(UnmetDemand) { try route.check(scan) } catch {
            throw BatchFault(
                error.isMissing ? "missing_required_parameter" : "invalid_value", parameter: error.field, error.message)
        }
        if route == .messages {
            do throws(MessagesFault) { try MessagesFault.check(bytes, wantsLimit: true) } catch {
                throw BatchFault("invalid_value", parameter: error.place, "\(error.place): \(error.reason)")
            }
        }
        guard !scan.stream else {
            throw BatchFault("invalid_value", parameter: "stream", "nobody reads the streams of a batch: leave `stream` out")
        }
        self.customID = customID
        self.body = body
        self.route = route
        self.model = JSONScanner.text(bytes, in: model)
    }

    /// As of bytes in a buffer.
    init(_ line: [UInt8]) throws(BatchFault) {
        self = try line.withUnsafeBytes { bytes in Result { () throws(BatchFault) in try BatchLine(bytes) } }.get()
    }

    private struct Members: JSONFieldVisitor {
        let line: UnsafeRawBufferPointer
        var customID: Range<Int>?
        var method: String?
        var url: String?
        var body: Range<Int>?
        private var seen: Set<String> = []

        init(line: UnsafeRawBufferPointer) { self.line = line }

        mutating func field(key: Range<Int>, value: Range<Int>, kind: JSONKind) throws(JSONSyntaxError) {
            let name = JSONScanner.text(line, in: key)
            // Which of two would count?
            guard seen.insert(name).inserted else {
                throw JSONSyntaxError(offset: key.lowerBound, reason: "`\(name.prefix(100))` stands twice", field: name)
            }
            let text = kind == .string ? value.lowerBound + 1..<value.upperBound - 1 : nil
            switch name {
            case "custom_id":
                guard let text, (1...BatchLine.customIDBytesAllowed).contains(text.count) else {
                    throw JSONSyntaxError(
                        offset: value.lowerBound,
                        reason: "`custom_id` must be a text of 1 to \(BatchLine.customIDBytesAllowed) bytes", field: name)
                }
                customID = value
            case "method": method = text.map { JSONScanner.text(line, in: $0) }
            case "url": url = text.map { JSONScanner.text(line, in: $0) }
            case "body": if kind == .object { body = value }
            default: break
            }
        }
    }
}

extension BatchFault: Error {
    fileprivate static func missing(_ field: String, _ what: String) -> BatchFault {
        BatchFault("missing_required_parameter", parameter: field, "`\(field)` is missing: \(what)")
    }
}
