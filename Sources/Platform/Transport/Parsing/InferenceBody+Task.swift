extension InferenceBody {
    /// Validates the body of a task, and finds its model and its endpoint. All other members mean what its server says, whatever their names.
    ///
    /// - Throws: if the body is not a JSON object, or if the router and the server could read different models.
    public static func scanTask(_ bytes: UnsafeRawBufferPointer) throws(JSONSyntaxError) -> InferenceBody {
        var members = TaskMembers(bytes: bytes)
        try JSONScanner.object(bytes, visitor: &members)
        var body = InferenceBody()
        body.model = members.model
        body.endpoint = members.endpoint
        body.estimatedPromptTokens = 0
        body.hasURLs = ServerFields.containsURL(0..<bytes.count, in: bytes)
        return body
    }
}

/// Where a task has its member `endpoint`.
public struct EndpointMember: Sendable {
    /// The value, inside its quotes.
    public let name: Range<Int>
    /// The whole member with one of its commas: what is cut to remove it.
    public let removal: Range<Int>
}

private struct TaskMembers: JSONFieldVisitor {
    /// The longest of the two names, with every letter as an escape.
    private static let maxKeyBytes = "endpoint".utf8.count * 6

    let bytes: UnsafeRawBufferPointer
    var model: Range<Int>?
    var endpoint: EndpointMember?
    /// Where the previous member's value ends; nil at the first member.
    private var previousEnd: Int?

    init(bytes: UnsafeRawBufferPointer) { self.bytes = bytes }

    mutating func field(key: Range<Int>, value: Range<Int>, kind: JSONKind) throws(JSONSyntaxError) {
        defer { previousEnd = value.upperBound }
        guard key.count <= Self.maxKeyBytes else { return }
        let name = JSONScanner.text(bytes, in: key).lowercased()
        guard name == "model" || name == "endpoint" else { return }
        func refuse(_ problem: String) -> JSONSyntaxError {
            JSONSyntaxError(offset: key.lowerBound, reason: "the field `\(name)` \(problem)", field: name)
        }
        guard bytes[key].elementsEqual(name.utf8) else { throw refuse("must be spelled in lower case, without escapes") }
        guard name == "model" ? model == nil : endpoint == nil else { throw refuse("appears twice") }
        guard kind == .string else { throw refuse("must be a string") }
        let inside = value.dropFirst().dropLast()
        if name == "model" {
            model = inside
        } else {
            endpoint = EndpointMember(name: inside, removal: withComma(key: key, value: value))
        }
    }

    private func withComma(key: Range<Int>, value: Range<Int>) -> Range<Int> {
        if let previousEnd { return previousEnd..<value.upperBound }
        let comma = bytes[value.upperBound...].firstIndex(of: UInt8(ascii: ","))
        return key.lowerBound - 1..<(comma.map { $0 + 1 } ?? value.upperBound)
    }
}
