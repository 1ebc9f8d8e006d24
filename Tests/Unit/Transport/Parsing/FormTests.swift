import Testing

@testable import Transport

private func scan(_ text: String, boundary: String = "b") throws(JSONSyntaxError) -> InferenceBody {
    var result = Result<InferenceBody, JSONSyntaxError>.failure(JSONSyntaxError(offset: 0, reason: ""))
    bytes(text).withUnsafeBytes { raw in
        do throws(JSONSyntaxError) {
            result = .success(try InferenceBody.scanForm(raw, boundary: boundary))
        } catch { result = .failure(error) }
    }
    return try result.get()
}

private func part(_ name: String, _ value: String, _ more: String = "") -> String {
    "--b\r\nContent-Disposition: form-data; name=\"\(name)\"\(more)\r\n\r\n\(value)\r\n"
}

/// Multipart forms (RFC 7578), which are routed by their `model` field.
@Suite struct FormTests {
    static let accepted: [(String, String, Bool)] = [
        (part("model", "whisper"), "whisper", false),
        (
            part("file", "RIFF\u{0}\r\n\r\n--a--b", "; filename=\"a;b.wav\"") + part("model", "org/m@site"), "org/m@site",
            false
        ),
        (part("model", "m") + part("stream", "True"), "m", true),
        (part("stream", "false") + part("model", "größe"), "größe", false),
        ("text before\r\n" + part("model", "m"), "m", false),
        ("--b \t\r\ncontent-disposition:form-data;NAME=model\r\nX: y\r\n\r\nm\r\n", "m", false),
        (part("model", "m", "\r\nContent-Transfer-Encoding: 8bit"), "m", false),
        (part("prompt", "", "") + part("model", "m"), "m", false),
    ]
    @Test(arguments: accepted) func model(_ form: String, _ model: String, _ stream: Bool) throws {
        let text = form + "--b--\r\n"
        let body = try scan(text)
        #expect(String(decoding: bytes(text)[try #require(body.model)], as: UTF8.self) == model)
        #expect(body.stream == stream)
    }

    @Test func withoutAModel() throws {
        #expect(try scan(part("file", "x") + "--b--").model == nil)
        #expect(try scan("--b--").model == nil)
        #expect(try scan(part("model", "") + "--b--").model?.isEmpty == true)
    }

    static let refused: [(String, String)] = [
        ("", "first boundary"), ("hello", "first boundary"), ("x--b\r\n", "first boundary"), ("--b", "truncated"),
        (part("model", "m"), "inside a part"),
        ("--b\r\nContent-Disposition: form-data; name=\"model\"\r\n\r\nm", "inside a part"),
        (part("model", "m") + "--b", "truncated"), (part("model", "m") + "--bad\r\n\r\n", "followed by text"),
        (part("file", "a\r\n--bX") + "--b--", "followed by text"),
        (part("model", "a") + part("model", "a") + "--b--", "`model` appears twice"),
        (part("stream", "true") + part("stream", "true") + "--b--", "`stream` appears twice"),
        (part("stream", "2") + "--b--", "true or false"), (part("stream", "{}") + "--b--", "true or false"),
        (part("model", "a") + "--b--\r\n" + part("model", "b") + "--b--", "after its closing boundary"),
        (part("Model", "a") + "--b--", "`model`"), (part("mo\\del", "a") + "--b--", "`model`"),
        (part("m%6Fdel", "a") + "--b--", "`model`"), (part("model ", "a") + "--b--", "`model`"),
        (part("STREAM", "true") + "--b--", "`stream`"), (part("x", "a", "; name=model") + "--b--", "more than one"),
        (part("x", "a", "; y=\u{2028}; name=model") + "--b--", "more than one"),
        (part("x", "a", "; filename=\"y; name=model\"") + "--b--", "more than one"),
        (part("x", "a", "; name*=utf-8''model") + "--b--", "more than one"),
        (part("x", "a", "\r\nContent-Disposition: form-data; name=model") + "--b--", "more than one"),
        (part("model", "bQ==", "\r\nContent-Transfer-Encoding: base64") + "--b--", "`model`"),
        ("--b\r\nContent-Type: text/plain\r\n\r\nm\r\n--b--", "no name"), ("--b\r\n\r\nm\r\n--b--", "no name"),
        ("--b\r\nContent-Disposition: form-data;\r\n name=\"model\"\r\n\r\nm\r\n--b--", "no name"),
        (part("model", "a\"b") + "--b--", "must be a model's name"),
        (part("model", "a\\u0062") + "--b--", "must be a model's"),
        (part("model", "a\r\n") + "--b--", "must be a model's name"),
        (part("x", "a", "\r\nY: " + String(repeating: "y", count: 8200)) + "--b--", "inside a part"),
    ]
    @Test(arguments: refused) func refusal(_ form: String, _ reason: String) {
        do throws(JSONSyntaxError) {
            _ = try scan(form)
            Issue.record("accepted")
        } catch {
            #expect(error.reason.contains(reason), "\(error.reason)")
        }
    }

    @Test func partsHaveALimit() throws {
        let maxParts = (1..<256).map { part("p\($0)", "x") }.joined() + part("model", "m")
        #expect(try scan(maxParts + "--b--").model != nil)
        #expect(throws: JSONSyntaxError.self) { try scan(maxParts + part("one more", "x") + "--b--") }
    }

    static let boundaries: [(String, String?)] = [
        ("multipart/form-data; boundary=abc", "abc"), ("Multipart/Form-Data;Boundary=\"a b;c\"", nil),
        ("multipart/form-data; boundary=\"a b'c\"", "a b'c"), ("multipart/form-data; charset=utf-8; boundary=x ", "x"),
        ("multipart/form-data", nil), ("multipart/form-data; boundary=", nil), ("multipart/form-data; boundary=\"\"", nil),
        ("multipart/form-data; boundary=a; boundary=b", nil), ("multipart/form-data; boundary", nil),
        ("multipart/mixed; boundary=a", nil), ("application/json", nil), ("", nil),
        ("multipart/form-data; boundary=" + String(repeating: "a", count: 70), String(repeating: "a", count: 70)),
        ("multipart/form-data; boundary=" + String(repeating: "a", count: 71), nil),
        ("multipart/form-data; boundary=é", nil),
        ("multipart/form-data; boundary=a, multipart/form-data; boundary=b", nil),
    ]
    @Test(arguments: boundaries) func boundary(_ type: String, _ expected: String?) {
        #expect(InferenceBody.boundary(of: type) == expected)
    }
}
