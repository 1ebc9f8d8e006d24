import Base
import Dialects
import Gossip
import Selection
import Testing
import Transport

@testable import ServerProfiles

@Suite struct LiteLLMTests {
    @Test func whatItDeniesStaysUnknown() async {
        let groups = #"{"data":[{"model_group":"m","supports_vision":true,"supports_function_calling":false}]}"#
        let server = ScriptedServer(owner: "openai", ["/health/liveliness": #""I'm alive!""#, "/model_group/info": groups])
        let abilities = await server.observe().abilities
        #expect(abilities.has == [.chat, .images] && abilities.lacks.isEmpty && !server.paths.contains("/health"))
    }
}
