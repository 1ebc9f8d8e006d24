import Base
import Dialects
import FoundationEssentials
import Gossip
import Selection
import Testing
import Transport

@testable import ServerProfiles

@Suite struct ModelProbeTests {
    private static func saying(_ text: String, finish: String = "stop") -> (status: Int, body: String) {
        (
            200,
            #"{"choices":[{"message":{"content":\#(jsonQuoted(text))},"finish_reason":"\#(finish)"}],"usage":{"prompt_tokens":-1}}"#
        )
    }

    /// The faults of a weak model that gives one answer to the questions that have all these words.
    private func faults(_ answer: (status: Int, body: String), to words: String...) async throws -> [ProbeFault] {
        let server = ScriptedServer()
        server.otherwise = { request in
            let body = String(decoding: request.body ?? [], as: UTF8.self)
            #expect((try? WireJSON.parse(body))?.pairs?.first == WirePair("user", .string("meshnode-probe")))
            return words.allSatisfy { body.contains($0) } ? answer : Self.saying("Paris and", finish: "length")
        }
        let rules = try #require(VLLM().probing)
        var probe = ModelProbe(of: "m", Observation(state: .running), declared: nil, at: server, rules) { true }
        let results = try await probe.run()
        #expect(results.promptTokens.isEmpty)
        return results.faults
    }

    @Test(arguments: [
        #"<tool_call>{"name":"get_weather","arguments":{}}</tool_call>"#, #"[TOOL_CALLS]get_weather[ARGS]{"city":"x"}"#,
        #"{"name":"get_weather","parameters":{}}"#, "<function=get_weather><parameter=city>x</parameter></function>",
    ])
    func aCallAsTextIsAFaultOnlyIfItComesEveryTime(text: String) async throws {
        #expect(try await faults(Self.saying(text), to: "tools") == [.callAsText])
        #expect(try await faults(Self.saying(text), to: "tools", "Paris").isEmpty)
        #expect(try await faults(Self.saying(text, finish: "length"), to: "tools").isEmpty)
    }

    @Test(arguments: ["", "I would use get_weather.", #"<tool_call>{"name": get_weather}</tool_call>"#, "} {", "blah blah"])
    func aWeakModelProvesNothing(text: String) async throws { #expect(try await faults(Self.saying(text)).isEmpty) }

    @Test func eachPlainFaultIsFound() async throws {
        #expect(try await faults(Self.saying("Paris<|im_end|>"), to: "capital") == [.markersInText])
        #expect(try await faults(Self.saying("Hm.</think>Paris"), to: "capital") == [.reasoningInText])
        #expect(try await faults(Self.saying("Yes."), to: "json_schema") == [.schemaIgnored])
        #expect(try await faults((500, #"{"message":"tools param requires --jinja flag"}"#), to: "tools") == [.noToolParser])
        #expect(try await faults((400, #"{"message":"Roles must alternate."}"#), to: "Rain") == [.toolResultRejected])
    }

    @Test(arguments: [(500, "out of memory"), (400, "the maximum context length is 64"), (404, "")])
    func anotherErrorProvesNothing(status: Int, body: String) async throws {
        #expect(try await faults((status, body), to: "Rain").isEmpty)
    }

    @Test func aPeersResultsAreReducedToWhatIsKnown() throws {
        let json =
            #"{"passed":["x"],"faults":["<b>","callAsText","callAsText"],"promptTokens":{"x":1,"turns":-5},"weights":"<b>"}"#
        var expected = ProbeResults()
        expected.faults = [.callAsText]
        #expect(try JSONDecoder().decode(ProbeResults.self, from: Data(json.utf8)) == expected)
    }
}
