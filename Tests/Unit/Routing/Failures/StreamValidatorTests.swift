import Dialects
import Testing

@testable import Routing

/// The valid part of a stream, and its fault.
private func validate(_ text: String, piece: Int = .max) -> (valid: String, fault: StreamFault?) {
    guard let validator = StreamValidator(.gateway) else { return ("", nil) }
    var valid = ""
    // Whole events at a time, as the relay gives them.
    var events = text.components(after: "\n\n")
    while !events.isEmpty {
        let now = Array(events.prefix(piece).joined().utf8)
        events.removeFirst(min(piece, events.count))
        let count = now.withUnsafeBytes { validator.validate($0) }
        valid += String(decoding: now[..<count], as: UTF8.self)
        if validator.fault != nil { break }
    }
    return (valid, validator.fault)
}

extension String {
    /// Splits after each separator.
    fileprivate func components(after mark: String) -> [String] {
        var parts: [String] = []
        var rest = self[...]
        while let found = rest.firstRange(of: mark) {
            parts.append(String(rest[..<found.upperBound]))
            rest = rest[found.upperBound...]
        }
        return rest.isEmpty ? parts : parts + [String(rest)]
    }
}

private let word =
    #"data: {"choices":[{"delta":{"content":"say \"error\" and \"finish_reason\":\"stop\""},"finish_reason":null}]}"#
    + "\n\n"
private let last = #"data: {"choices":[{"delta":{},"finish_reason": "stop"}]}"# + "\n\n"
private let usage = #"data: {"choices":[],"usage":{"total_tokens":3}}"# + "\n\n"
private let done = "data: [DONE]\n\n"

@Suite struct StreamValidatorTests {
    @Test("complete streams pass unchanged", arguments: [1, 2, Int.max])
    func whole(piece: Int) {
        for text in [word + last + done, word + last + usage + done, ": comment\n\n" + word + last + done, word, last] {
            let (valid, fault) = validate(text, piece: piece)
            #expect(valid == text && fault == nil)
        }
    }

    @Test("[DONE] without a finish reason is a truncation", arguments: [1, 2, Int.max])
    func truncated(piece: Int) {
        let (valid, fault) = validate(word + word + done, piece: piece)
        #expect(valid == word + word)
        #expect(fault?.code == "upstream_truncated")
        #expect(fault?.status == nil)
    }

    @Test(
        "an error event ends the valid part of the stream",
        arguments: [
            (#"{"object":"error","message":"m","type":"t","param":null,"code":503}"#, 503),
            (#"{"object": "error", "message": "m", "code": "503"}"#, 503),
            (#"{"object":"error","message":"m","code":null}"#, 500),
            (#"{"object":"error","message":"m","code":"internal_error"}"#, 500),
            (#"{"error":{"message":"m","code":429}}"#, 429), (#"{"object":"error","message":"m","code":7}"#, 500),
        ])
    func errors(text: String, status: Int) {
        for piece in [1, Int.max] {
            let (valid, fault) = validate(word + "data: \(text)\n\n" + done, piece: piece)
            #expect(valid == word)
            #expect(fault?.code == "upstream_error" && fault?.status == status && fault?.words == "m")
        }
    }

    @Test("OpenAI-style servers need no validator")
    func openAI() { #expect(StreamValidator(.openAI) == nil) }
}
