import Base
import Testing

@testable import Transport

/// The parameters that the scan finds are those that a second pass over the body finds.
struct ParameterRangesTests {
    private static let members = [
        #""model": "m""#, #""messages":[{"role":"user","content":"seed"}]"#, #""user":"u""#, #""stream":true"#,
        #""tools":[]"#,
        #""system":"s""#, #""metadat\u0061":{}"#, #""temperature" : 0.5"#, #""max_tokens":7"#, #""stop":["a",\#n"b"]"#,
        #""n":2"#,
        #""top_p":1"#, #""seed":null"#, #""respons\u00e9":{"a":1}"#,
    ]

    private func parameters(_ text: String) throws -> (scanned: [UInt8]?, second: [UInt8]?) {
        try Array(text.utf8).withUnsafeBytes { body in
            let scan = try InferenceBody.scan(body)
            var json = ByteBuffer()
            let isFound = scan.parameters.append(from: body, prompt: scan.prompt, to: &json)
            return (isFound ? Array(json.readable) : nil, InferenceBody.parameters(body, prompt: scan.prompt))
        }
    }

    /// Orders with few runs of parameters, and with more than the scan keeps.
    @Test func inAnyOrder() throws {
        for _ in 0..<500 {
            let text =
                "{ " + Self.members.shuffled().prefix(.random(in: 0...Self.members.count)).joined(separator: " , ") + " }"
            let (scanned, second) = try parameters(text)
            #expect(try WireJSON.parse(#require(scanned)) == WireJSON.parse(#require(second)), "\(text)")
        }
    }

    @Test(arguments: [30_000, 40_000, 70_000])
    func largeParametersHaveTheSameLimit(bytes: Int) throws {
        let (scanned, second) = try parameters(#"{"model":"m","grammar":"\#(String(repeating: "g", count: bytes))"}"#)
        #expect(scanned == second)
        #expect((scanned == nil) == (bytes > InferenceBody.maxParameterBytes))
    }
}
