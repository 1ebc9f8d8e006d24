import Base
import Dialects
import Gossip
import Selection
import Testing
import Transport

@testable import ServerProfiles

@Suite struct SGLangTests {
    @Test(arguments: [
        (#"{"tool_call_parser":"qwen"}"#, true, false), (#"{"tool_call_parser":null}"#, false, true), ("{}", false, false),
    ])
    func onlyAParserThatIsNullMeansNoTools(info: String, has: Bool, lacks: Bool) async {
        let server = ScriptedServer(owner: "sglang", ["/model_info": info])
        let abilities = await server.observe().abilities
        #expect(abilities.has.contains(.tools) == has && abilities.lacks.contains(.tools) == lacks)
        #expect(!server.paths.contains("/health"))
    }

    @Test(arguments: ["sql", "m:sql"])
    func anAdapterIsAskedForWithItsBase(name: String) async {
        let server = ScriptedServer(["/v1/models": #"{"data":[{"id":"m","owned_by":"sglang"},{"id":"sql","parent":"m"}]}"#])
        #expect(await server.observe(name).state == .running)
        server.knowledge.forget()
        #expect(server.knowledge.requestName(of: name) == "m:sql" && server.knowledge.requestName(of: "m") == nil)
    }
}
