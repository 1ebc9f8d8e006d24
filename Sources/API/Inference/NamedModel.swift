import Base
import Routing
import Transport

extension NodeAPI {
    /// Runs a request whose path names the model, as Azure's do. The path overrides the body.
    @inline(never)
    func infer(_ call: Call, _ route: InferenceRoute, by model: String) async throws(APIError) {
        try await infer(call, route) { (draft, body) throws(APIError) in
            do throws(JSONSyntaxError) {
                if route.isForm {
                    draft.body = try NamedModel.findInForm(body, model, contentTypes: call.client.texts(.contentType))
                } else {
                    draft.body = try NamedModel.inObject(body, model)
                }
            } catch { throw APIError(error) }
        }
    }
}

/// Puts the name of a model into the body of a request.
enum NamedModel {
    /// - Throws: if the body is not a JSON object.
    static func inObject(_ body: UnsafeRawBufferPointer, _ model: String) throws(JSONSyntaxError) -> [UInt8] {
        var found = Member(bytes: body)
        try JSONScanner.object(body, visitor: &found)
        let name = "\"\(jsonEscaped(model))\"".utf8
        if let value = found.value { return body[..<value.lowerBound] + Array(name) + body[value.upperBound...] }
        let start = (body.firstIndex(of: UInt8(ascii: "{")) ?? 0) + 1
        return body[..<start] + Array("\"model\":".utf8) + name + Array((found.isAlone ? "" : ",").utf8) + body[start...]
    }

    private struct Member: JSONFieldVisitor {
        let bytes: UnsafeRawBufferPointer
        var value: Range<Int>?
        var isAlone = true

        mutating func field(key: Range<Int>, value: Range<Int>, kind: JSONKind) throws(JSONSyntaxError) {
            isAlone = false
            // A duplicate key is rejected later.
            if bytes[key].elementsEqual("model".utf8) { self.value = value }
        }
    }

    /// - Throws: if the body is not a multipart form.
    static func findInForm(
        _ body: UnsafeRawBufferPointer, _ model: String, contentTypes: [String]
    ) throws(JSONSyntaxError) -> [UInt8] {
        let scan = try InferenceRoute.transcriptions.scan(body, contentTypes: contentTypes)
        if let value = scan.model { return body[..<value.lowerBound] + Array(model.utf8) + body[value.upperBound...] }
        let boundary = Array("--\(InferenceBody.boundary(of: contentTypes[0]) ?? "")".utf8)
        let part = Array("\r\nContent-Disposition: form-data; name=\"model\"\r\n\r\n\(model)\r\n".utf8)
        // Insert before the first part, after any preamble.
        let start = body.firstRange(of: boundary)?.lowerBound ?? 0
        return body[..<start] + boundary + part + body[start...]
    }
}
