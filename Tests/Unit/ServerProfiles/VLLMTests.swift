import Base
import Dialects
import Gossip
import Selection
import Testing
import Transport

@testable import ServerProfiles

@Suite struct VLLMTests {
    @Test func factsAreReadOnceAndAgainForOtherWeights() async {
        let server = ScriptedServer(["/metrics": "vllm:tool_call_parser_invocations_total 0"])
        server.otherwise = { $0.path == "/v1/chat/completions" ? (404, "The model does not exist.") : (404, "") }
        for (time, root) in ["org/one", "org/one", "org/two"].enumerated() {
            server.pages["/v1/models"] = #"{"data":[{"id":"m","owned_by":"vllm","root":"\#(root)","created":\#(time)}]}"#
            let observed = await server.observe()
            #expect(observed.repository == root && observed.abilities.has.contains([.chat, .tools]))
        }
        #expect(server.paths.count { $0 == "/v1/chat/completions" } == 2)
    }

    @Test(arguments: ["vLLM", "vllm", "VLLM"])
    func aDeclaredEngineHasItsRules(name: String) { #expect(ServerKinds.named(name)?.requestRules.takesSalt == true) }
}
