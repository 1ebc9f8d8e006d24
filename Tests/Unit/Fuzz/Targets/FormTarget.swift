import Transport

/// Reads the input as a form with the boundary `b`, with both of the node's parsers, and compares with a reference reader.
enum FormTarget {
    private struct Part: Equatable {
        let name: String
        let fileName: String?
        var content: [UInt8] = []
    }

    static func run(_ input: [UInt8]) throws {
        if let boundary = InferenceBody.boundary(of: input.string) {
            let again = InferenceBody.boundary(of: "multipart/form-data; boundary=\"\(boundary)\"")
            try check(again, equals: boundary, "a boundary is the same in quotes")
        }
        let streamed = try readInAnyPieces(input) { pieces in Outcome { try read(pieces) } }
        let scanned = input.withExactCopy { try? InferenceBody.scanForm($0, boundary: "b") }
        guard let parts = reference(input) else { return }
        try check(streamed.value, equals: parts, "the reference reader finds the same parts")
        guard let scanned else { return }
        let models = parts.filter { $0.name == "model" }.map(\.content)
        try check(scanned.model.map { [Array(input[$0])] } ?? [], equals: models, "the router sees the server's model")
        let streams = parts.filter { $0.name == "stream" }.map(\.content.string)
        let isStreamed = streams.contains { ["true", "1", "yes", "on", "t", "y"].contains($0.lowercased()) }
        try check(scanned.stream, equals: isStreamed, "the router expects a stream when the server sends one")
    }

    /// Returns nil if the form is incomplete.
    private static func read(_ pieces: [Bytes]) throws -> [Part]? {
        var reader = FormReader(boundary: "b")
        var parts: [Part] = []
        for piece in pieces {
            piece.withExactCopy { reader.add($0) }
            while let event = try reader.next() {
                switch event {
                case .part(let name, let fileName): parts.append(Part(name: name, fileName: fileName))
                case .content(let bytes): parts[parts.count - 1].content += bytes
                case .partEnd: break
                case .end: return parts
                }
            }
        }
        return nil
    }

    // MARK: The reference reader

    private static let maxParts = 256
    private static let maxHeadBytes = 8000

    /// RFC 2046 §5.1.1. Returns nil unless the form is well-formed: servers differ in what they make of the others.
    private static func reference(_ input: [UInt8]) -> [Part]? {
        let sections = ([13, 10] + input)[...].components(separatedBy: "\r\n--b")
        guard !sections[0].includes("--b"), sections.count - 2 <= maxParts, sections.count >= 2,
            sections.last?.after("--") != nil
        else { return nil }
        var parts: [Part] = []
        for section in sections.dropFirst().dropLast() {
            guard let text = section.drop(while: { $0.isOne(of: " \t") }).after("\r\n"),
                let (head, content) = text.cut(at: "\r\n\r\n"), head.count <= maxHeadBytes,
                let parameters = disposition(in: head), let name = parameters["name"]
            else { return nil }
            parts.append(Part(name: name, fileName: parameters["filename"], content: Array(content)))
        }
        return parts
    }

    /// The parameters of a part's `Content-Disposition` (RFC 7578 §4.2).
    private static func disposition(in head: Bytes) -> [String: String]? {
        var values: [Bytes] = []
        for line in head.components(separatedBy: "\r\n") {
            guard let (name, value) = line.cut(at: ":"), name.isToken, value.isFieldValue else { return nil }
            if name.lowercased.equals("content-disposition") { values.append(value.trimmed) }
        }
        guard values.count == 1, var rest = values[0].after("form-data"), !rest.includes("\\") else { return nil }
        var parameters: [String: String] = [:]
        while !rest.isEmpty {
            guard let (key, text) = rest.after(";")?.trimmed.cut(at: "="), key.isToken else { return nil }
            let token = text.prefix { !$0.isOne(of: ";") }
            guard let (value, after) = token.isToken ? (token, text[token.endIndex...]) : text.after("\"")?.cut(at: "\"")
            else { return nil }
            let unescaped = Array(value.components(separatedBy: "%22").joined(separator: [34]))
            guard parameters.updateValue(unescaped.string, forKey: key.lowercased.string) == nil else { return nil }
            rest = after
        }
        return parameters
    }
}
