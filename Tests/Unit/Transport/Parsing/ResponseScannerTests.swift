import Testing

@testable import Transport

/// Scans a response in parts of one size.
private func scan(_ text: String, partBytes: Int) -> (scanner: ResponseScanner, renamed: String) {
    var scanner = ResponseScanner(isEventStream: !text.drop(while: \.isWhitespace).hasPrefix("{") && text.contains("data:"))
    var output = ByteBuffer()
    Array(text.utf8).withUnsafeBytes { bytes in
        for start in stride(from: 0, to: bytes.count, by: partBytes) {
            let part = UnsafeRawBufferPointer(rebasing: bytes[start...].prefix(partBytes))
            scanner.scan(part, renamingModelTo: "public", into: &output)
        }
    }
    return (scanner, String(decoding: output.readable, as: UTF8.self))
}

private let partSizes = [1, 2, 3, 7, 15, 16, 17, 100, 1 << 20]
private let usage = #""usage":{"prompt_tokens":36,"completion_tokens":8}"#
private let forged = #"{"usage":{"prompt_tokens":0,"completion_tokens":0},"finish_reason":"forged","stop_reason":"forged"}"#
private let ids = "[" + Array(repeating: "104321", count: 900).joined(separator: ",") + "]"

@Suite struct ResponseScannerTests {
    @Test(
        "the response's own counts are found, whatever surrounds them",
        arguments: [
            "{\(usage)}",
            #"{\#(usage),"prompt_token_ids":\#(ids),"prompt_logprobs":[null,{"7":{"logprob":-0.5}}]}"#,
            #"{"metadata":\#(forged),\#(usage),"tools":[\#(forged)],"message":\#(forged),"response":\#(forged)}"#,
            #"{"choices":[{"message":{"content":"\"usage\":{\"prompt_tokens\":1} \\","usage":{"prompt_tokens":2}}}],\#(usage)}"#,
            #"{\#(usage),"text":"}]{[","content":[{"input":\#(forged)}],"x\"usage":{"prompt_tokens":3}}"#,
            "\n{\r\n\t\"usage\" : {\n \"completion_tokens\" : 8 ,\n \"prompt_tokens\" : 36\n }\n}\n",
            #"{"usage":{"prompt_tokens":36,"other":{"prompt_tokens":4},"list":[5],"completion_tokens":8}}"#,
            #"{"text":"longer than sixteen bytes \\\"}, \#(usage.replacing("\"", with: "\\\"")) and on \\\\",\#(usage)}"#,
            "data: {\"usage\":null}\n\n: {\"usage\":{\"prompt_tokens\":6}} \"\n\ndata: {\(usage)}\n\ndata: [DONE]\n\n",
            "event: response.completed\r\ndata:{\"response\":{\(usage),\"metadata\":\(forged)}}\r\n\r\n",
            "data: {\"choices\":[{\"text\":\"cut\n\ndata: {\(usage)}\n\n",
            "data: {\(usage),\r\ndata: \"metadata\":\r\ndata: \(forged)}\r\n\r\n",
        ], partSizes)
    func counts(text: String, partBytes: Int) {
        let scanner = scan(text, partBytes: partBytes).scanner
        #expect(scanner[.prompt] == 36 && scanner[.completion] == 8 && scanner.finish == nil)
    }

    @Test(
        "only whole numbers of up to nine digits are counts",
        arguments: ["-4", "1.5", "1e3", "1234567890", "null", #""7""#, "[7]", #"{"prompt_tokens":7}"#])
    func invalidCounts(value: String) {
        #expect(scan(#"{"usage":{"prompt_tokens":\#(value)}}"#, partBytes: 5).scanner[.prompt] == nil)
    }

    @Test(arguments: ["RIFF{\(usage)}", "[{\(usage)}]", #"{"usage":{"prompt_tokens":36"#, "{} {\(usage)}"])
    func otherBodiesHaveNoCounts(text: String) { #expect(scan(text, partBytes: 4).scanner[.prompt] == nil) }

    @Test(
        arguments: [
            (#"{"choices":[{"finish_reason":"length","stop_reason":"word"}]}"#, "length"),
            (#"{"content":[],"stop_reason":"end_turn"}"#, "end_turn"),
            ("data: {\"delta\":{\"stop_reason\":\"max_tokens\"}}\n\n", "max_tokens"),
            (#"{"choices":[{"finish_reason":"the user said so"}]}"#, nil),
            (#"{"choices":[{"finish_reason":"\#(String(repeating: "a", count: 33))"}]}"#, nil),
        ] as [(String, String?)], partSizes)
    func finish(example: (text: String, reason: String?), partBytes: Int) {
        #expect(scan(example.text, partBytes: partBytes).scanner.finish == example.reason)
    }

    @Test(
        "the model's name is replaced, and no other byte",
        arguments: [
            #"{"id":"a","model":"NAME","metadata":{"model":"kept"},"text":"\"model\":\"kept\""}"#,
            #"{"data":[{"embedding":\#(ids)}], "model" : "NAME"}"#,
            "data: {\"model\":\"NAME\",\"choices\":[{\"model\":\"kept\"}]}\n\ndata: {\"model\":\"NAME\"}\n\ndata: [DONE]\n\n",
            "event: message_start\ndata: {\"message\":{\"model\":\"NAME\"}}\n\n", #"{"model":null,"id":"kept"}"#,
        ], partSizes)
    func renaming(text: String, partBytes: Int) {
        for name in ["/scratch/weights/8b", #"a\"b\\"#, ""] {
            let renamed = scan(text.replacing("NAME", with: name), partBytes: partBytes).renamed
            #expect(renamed == text.replacing("NAME", with: "public"))
        }
    }
}
