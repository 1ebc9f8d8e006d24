import Testing
import Transport

@testable import Emulation

@Suite("Continuing a response on the simulated server")
struct ContinuedChatTests {
    private static let question = #"{"role":"user","content":"Tell me."}"#

    private func text(_ harness: Harness, _ messages: String, _ fields: String = "") async throws -> (
        text: String, usage: String
    ) {
        let response = try await harness.post(
            "/v1/chat/completions", #"{"model":"test/model","messages":[\#(messages)]\#(fields)}"#)
        let body = String(decoding: response.body, as: UTF8.self)
        #expect(response.status == 200, "\(body)")
        let text = try #require(
            body.split(separator: #""content":""#).last?.split(separator: "\"", omittingEmptySubsequences: false).first)
        return (String(text), String(try #require(body.split(separator: #""usage":"#).last)))
    }

    private static let continuation = #","continue_final_message":true,"add_generation_prompt":false"#

    @Test("continues exactly where the text ends", arguments: [0, 1, 2, 7, 40])
    func prefix(_ length: Int) async throws {
        let harness = try Harness(Harness.settings())
        let complete = try await text(harness, Self.question, #","max_tokens":12"#).text
        let written = String(complete.prefix(length))
        let rest = try await text(
            harness, Self.question + #",{"role":"assistant","content":"\#(written)"}"#,
            Self.continuation + #","max_tokens":12"#
        ).text
        #expect((written + rest).hasPrefix(complete))
        await harness.stop()
    }

    @Test("usage counts the text as part of the prompt")
    func usage() async throws {
        let harness = try Harness(Harness.settings())
        let complete = try await text(harness, Self.question)
        let words = complete.text.split(separator: " ")
        #expect(words.count == 32)
        let rest = try await text(
            harness, Self.question + #", {"role":"assistant","content":"\#(words[..<5].joined(separator: " "))"}"#,
            Self.continuation
        )
        #expect(rest.text == " " + words[5...].joined(separator: " "))
        #expect(complete.usage.contains(#""prompt_tokens":9,"total_tokens":41,"completion_tokens":32"#), "\(complete.usage)")
        #expect(rest.usage.contains(#""prompt_tokens":14,"total_tokens":41,"completion_tokens":27"#), "\(rest.usage)")
        let nothing = try await text(
            harness, Self.question + #",{"role":"assistant","content":"\#(complete.text)"}"#, Self.continuation)
        #expect(nothing.text.isEmpty)
        await harness.stop()
    }

    @Test(
        "without the continuation fields an assistant's text is a normal message, and foreign text is continued as a prompt")
    func others() async throws {
        let harness = try Harness(Harness.settings())
        let other = #",{"role":"assistant","content":"Certainly not a word of ours"}"#
        let plain = try await text(harness, Self.question + other)
        let continued = try await text(harness, Self.question + other, Self.continuation)
        #expect(continued.text.hasPrefix(" "))
        #expect(plain.text.split(separator: " ")[1] == continued.text.split(separator: " ")[0])
        await harness.stop()
    }

    @Test("setting both fields is rejected with vLLM's message")
    func refused() async throws {
        let harness = try Harness(Harness.settings())
        let response = try await harness.post(
            "/v1/chat/completions",
            #"{"model":"test/model","messages":[\#(Self.question),{"role":"assistant","content":"a"}],"continue_final_message":true}"#
        )
        #expect(response.status == 400)
        #expect(String(decoding: response.body, as: UTF8.self).contains("Cannot set both"))
        await harness.stop()
    }
}
