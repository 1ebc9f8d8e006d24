import CLinux
import Glibc

extension InferenceBody {
    /// Maximum number of parts in a form, and maximum size of one part's headers.
    static let maxParts = 256
    static let maxPartHeadBytes = 8192
    /// Character sets in which a name in ASCII has only one spelling.
    private static let asciiCharsets = ["utf-8", "utf8", "us-ascii", "iso-8859-1", "windows-1252"]

    /// Extracts the multipart boundary (RFC 2046 §5.1.1) from a `Content-Type`; nil if the type is not a form or is ambiguous.
    public static func boundary(of contentType: String) -> String? {
        let parts = contentType.split(separator: ";", omittingEmptySubsequences: false).map(\.trimmedOfSpace)
        guard parts.first?.lowercased() == "multipart/form-data" else { return nil }
        var found: String?
        for part in parts.dropFirst() {
            let pair = part.split(separator: "=", maxSplits: 1, omittingEmptySubsequences: false)
            let name = pair[0].trimmedOfSpace.lowercased()
            // Servers decode the names of the parts with it.
            if name == "charset", !asciiCharsets.contains(pair.last.flatMap(unquoted)?.lowercased() ?? "") { return nil }
            guard name == "boundary" else { continue }
            guard found == nil, pair.count == 2, let value = unquoted(pair[1]), (1...70).contains(value.utf8.count),
                value.utf8.allSatisfy({ $0 >= 32 && $0 < 127 }), value.last != " "
            else { return nil }
            found = value
        }
        return found
    }

    /// Scans a form (RFC 7578) for the fields that routing needs, skipping files.
    /// - Throws: if the form is unterminated, or a scanned field is duplicated or obfuscated, or `ServerFields` refuses a field.
    public static func scanForm(_ bytes: UnsafeRawBufferPointer, boundary: String) throws(JSONSyntaxError) -> InferenceBody {
        var body = InferenceBody()
        var seen: [String] = []
        let dashBoundary = Array("--\(boundary)".utf8)
        // The first boundary may be at the very start or follow a preamble.
        guard var at = find(dashBoundary, in: bytes, from: 0), at == 0 || at >= 2 && bytes[at - 1] == 10 else {
            throw JSONSyntaxError(offset: 0, reason: "the form's first boundary is missing")
        }
        at += dashBoundary.count
        let delimiter = Array("\r\n".utf8) + dashBoundary
        for _ in 0...maxParts {
            if at + 2 <= bytes.count, bytes[at] == 45, bytes[at + 1] == 45 {
                guard find(dashBoundary, in: bytes, from: at) == nil else {
                    throw JSONSyntaxError(offset: at, reason: "the form has data after its closing boundary")
                }
                return body
            }
            let start = at
            while at < bytes.count, bytes[at] == 32 || bytes[at] == 9 { at += 1 }
            guard at + 2 <= bytes.count, bytes[at] == 13, bytes[at + 1] == 10 else {
                throw JSONSyntaxError(offset: at, reason: "the form is truncated, or a boundary is followed by text")
            }
            let head = at
            guard let headEnd = find(Array("\r\n\r\n".utf8), in: bytes, from: at), headEnd - at <= maxPartHeadBytes,
                let end = find(delimiter, in: bytes, from: headEnd + 2)
            else { throw JSONSyntaxError(offset: at, reason: "the form ends inside a part") }
            let partHead = FormPartHead(bytes[head..<headEnd])
            let name = try fieldName(partHead, at: head)
            let value = min(headEnd + 4, end)..<end
            if name == "model" || name == "stream" {
                guard !seen.contains(name) else {
                    throw JSONSyntaxError(offset: head, reason: "the field `\(name)` appears twice", field: name)
                }
                seen.append(name)
                try body.record(name, value, in: bytes)
            }
            if name != "prompt", ServerFields.isURL(bytes[value]) { body.hasURLs = true }
            at = end + delimiter.count
            try body.applyRule(toPart: start..<at, named: name, value, isEncoded: partHead.isEncoded, in: bytes)
        }
        throw JSONSyntaxError(offset: at, reason: "a form may have at most \(maxParts) parts")
    }

    private mutating func record(
        _ name: String, _ value: Range<Int>, in bytes: UnsafeRawBufferPointer
    ) throws(JSONSyntaxError) {
        if name == "model" {
            // Routing treats the value like the content of a JSON string, so reject bytes that would need escaping.
            guard bytes[value].allSatisfy({ $0 >= 32 && $0 != 34 && $0 != 92 }) else {
                throw JSONSyntaxError(
                    offset: value.lowerBound, reason: "the field `model` must be a model's name", field: name)
            }
            model = value
        } else {
            // Accept the same words as vLLM: the node must expect a stream exactly when the server sends one.
            let text = String(decoding: bytes[value], as: UTF8.self).lowercased()
            stream = ["true", "1", "yes", "on", "t", "y"].contains(text)
            guard stream || ["false", "0", "no", "off", "f", "n", ""].contains(text) else {
                throw JSONSyntaxError(
                    offset: value.lowerBound, reason: "the field `stream` must be true or false", field: name)
            }
        }
    }

    static func find(_ word: [UInt8], in bytes: UnsafeRawBufferPointer, from start: Int) -> Int? {
        guard let base = bytes.baseAddress, start < bytes.count,
            let found = memmem(base + start, bytes.count - start, word, word.count)
        else { return nil }
        return UnsafeRawPointer(found) - base
    }

    /// `name` of a part's `Content-Disposition` (RFC 7578 §4.2).
    private static func fieldName(_ head: FormPartHead, at offset: Int) throws(JSONSyntaxError) -> String {
        let names = head.parameters.filter { $0.name == "name" || $0.name == "name*" }
        guard let first = names.first else {
            throw JSONSyntaxError(offset: offset, reason: "a part of the form has no name")
        }
        let hidesName = head.parameters.contains { $0.value.mayHideName }
        guard names.count == 1, first.name == "name", !hidesName else {
            throw JSONSyntaxError(offset: offset, reason: "a part of the form has no name, or more than one")
        }
        let found = first.value.text
        for name in ["model", "stream"] {
            let isDisguised = found != name && found.filter { $0 != " " }.lowercased() == name
            guard !isDisguised, first.value.isPlain, found != name || !head.isEncoded else {
                throw JSONSyntaxError(
                    offset: offset, reason: "a part that could be read as the field `\(name)` but is spelled differently",
                    field: name)
            }
        }
        return found
    }

    /// A parameter value without its surrounding quotes; nil if it contains other quotes.
    private static func unquoted(_ text: Substring) -> String? {
        var text = text.trimmedOfSpace
        if text.count >= 2, text.first == "\"", text.last == "\"" { text = text.dropFirst().dropLast() }
        return text.contains("\"") ? nil : String(text)
    }
}

extension Substring {
    fileprivate var trimmedOfSpace: Substring {
        var rest = self
        while rest.first == " " || rest.first == "\t" { rest.removeFirst() }
        while rest.last == " " || rest.last == "\t" { rest.removeLast() }
        return rest
    }
}
