import Base
import Dialects
import Gossip
import Selection
import Testing
import Transport

@testable import ServerProfiles

@Suite struct LMStudioTests {
    @Test func theLoadedContextCounts() async {
        let models = #"{"data":[{"id":"m","type":"vlm","max_context_length":131072,"loaded_context_length":4096}]}"#
        let server = ScriptedServer(owner: "organization_owner", ["/api/v0/models": models])
        server.otherwise = { _ in (200, #"{"error":"Unexpected endpoint or method."}"#) }
        let observed = await server.observe()
        #expect(
            observed.contextTokens == 4096 && observed.abilities.has.contains(.images) && observed.abilities.lacks.isEmpty)
    }

    @Test(arguments: [
        "The number of tokens to keep is greater than the context length", "Trying to keep the first 9000 tokens",
    ])
    func aLongPromptIsRecognized(message: String) { #expect(ContextOverflow.isReported(status: 400, Array(message.utf8))) }
}
