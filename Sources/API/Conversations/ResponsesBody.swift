import APITypes
import Base
import Dialects
import Routing
import Transport

/// What the entry node changes in a Responses API request. The body is edited in place, without parsing it into values.
struct ResponsesBody {
    /// Maximum number of `item_reference` items in one request.
    static let maxReferences = 10_000

    let outlined: OutlinedBody
    private let members: JSONMembers
    /// The items that stand for stored ones: their IDs and their ranges.
    private(set) var references: [(id: String, range: Range<Int>)] = []
    /// Edits that turn this mesh's compactions into messages.
    private var summaries: [BodySplice] = []
    /// Whether an item asks for a compaction instead of an answer.
    private(set) var hasTrigger = false

    var store: Bool? { members.truth("store") }
    var isBackground: Bool { members.truth("background") == true }
    var previous: String? { members["previous_response_id"].map { _ in members.text("previous_response_id") ?? "" } }

    /// Fails if the body is not a JSON object, which is reported as on other routes.
    ///
    /// - Throws: also if the request needs a service that nodes lack.
    init?(_ bytes: UnsafeRawBufferPointer, allowsBackground: Bool = false, charging memory: MemoryAccount) throws(APIError) {
        outlined = try APIError.ifShort { () throws(MemoryShortage) in try OutlinedBody(bytes, charging: memory) }
        guard let outline = outlined.outline else { return nil }
        let names: [StaticString] = ["input", "store", "previous_response_id"]
        members = outline.withRoot(of: bytes) { JSONMembers(bytes, $0, names + UnsupportedFields.responseFields) }
        if let name = members.duplicate {
            throw APIError(400, code: "invalid_value", parameter: name, "invalid request body: `\(name)` appears twice")
        }
        try outline.withRoot(of: bytes) { (request) throws(APIError) in
            do throws(TranslationError) {
                try UnsupportedFields.check(response: request, allowsBackground: allowsBackground)
            } catch { throw APIError(error) }
            if let input = request["input"], input.isArray { try findReplacements(in: input) }
        }
    }

    private mutating func findReplacements(in input: JSONSlice) throws(APIError) {
        for item in input where references.count <= Self.maxReferences {
            switch item["type"]?.value.text ?? (item["role"] == nil ? "item_reference" : "message") {
            case "item_reference":
                if let id = item["id"]?.value.text { references.append((String(id.prefix(200)), item.range)) }
            case "compaction":
                if let message = item["encrypted_content"]?.value.text.flatMap(Compaction.message) {
                    summaries.append(BodySplice(item.range, message))
                }
            case Compaction.trigger: hasTrigger = true
            default: break
            }
        }
        guard references.count <= Self.maxReferences else {
            throw .invalidParameter("input", "a request may refer to at most \(Self.maxReferences) items")
        }
    }

    /// The body for a server, which is never asked to store a response and never sees a stored ID. Nil if it needs no change.
    ///
    /// - Parameters:
    ///   - earlier: the items of the previous response, separated by commas.
    ///   - referenced: the item for each of `references`.
    ///   - limit: its maximum size in bytes.
    func expanded(
        earlier: ArraySlice<UInt8>, referenced: [ArraySlice<UInt8>], limit: Int, charging memory: MemoryAccount
    ) throws(APIError) -> GeneratedBody? {
        var edits = summaries.map { ($0.range, $0.bytes[...]) } + zip(references, referenced).map { ($0.range, $1) }
        var splices = [members.removing("previous_response_id")].compactMap(\.self)
        if store != false { splices.append(members.setting("store", to: "false".utf8)) }
        if isBackground { splices.append(members.setting("background", to: "false".utf8)) }
        if !earlier.isEmpty { edits += insertion(of: earlier) }
        edits += splices.map { ($0.range, $0.bytes[...]) }
        guard !edits.isEmpty else { return nil }
        let size = edits.reduce(members.bytes.count) { $0 + $1.1.count - $1.0.count }
        guard size <= limit || size <= members.bytes.count + #","store":false"#.utf8.count else {
            throw APIError(413, code: "request_too_large", "with its previous responses, the request exceeds \(limit) bytes")
        }
        return try APIError.ifShort { () throws(MemoryShortage) in
            let reservation = try memory.reserve(size)
            var text = TextBuffer(capacity: size)
            var at = 0
            for (range, bytes) in edits.sorted(by: { ($0.0.lowerBound, $0.0.count) < ($1.0.lowerBound, $1.0.count) }) {
                text.append(bytes: UnsafeRawBufferPointer(rebasing: members.bytes[at..<range.lowerBound]))
                bytes.withUnsafeBytes { text.append(bytes: $0) }
                at = range.upperBound
            }
            text.append(bytes: UnsafeRawBufferPointer(rebasing: members.bytes[at...]))
            return try GeneratedBody(text, reservation)
        }
    }

    /// The edits that put items before those of `input`. Insertions at one place stay in this order.
    private func insertion(of earlier: ArraySlice<UInt8>) -> [(Range<Int>, ArraySlice<UInt8>)] {
        func insert(_ text: String, at offset: Int) -> (Range<Int>, ArraySlice<UInt8>) {
            (offset..<offset, Array(text.utf8)[...])
        }
        guard let input = members["input"] else {
            let list = members.setting("input", to: "[".utf8)
            let (start, end) = (list.range.lowerBound, list.range.upperBound)
            return [(start..<start, list.bytes[...]), (start..<start, earlier), (start..<end, [UInt8(ascii: "]")])]
        }
        let start = input.value.lowerBound
        switch input.kind {
        case .array:
            let isEmpty = members.bytes[input.value].dropFirst().first { !WireJSON.isSpace($0) } == UInt8(ascii: "]")
            return [(start + 1..<start + 1, earlier), insert(isEmpty ? "" : ",", at: start + 1)]
        case .string:
            return [
                insert("[", at: start), (start..<start, earlier), insert("," + Self.messageStart, at: start),
                insert("}]", at: input.value.upperBound),
            ]
        default: return []
        }
    }

    static let messageStart = #"{"type":"message","role":"user","content":"#
}
