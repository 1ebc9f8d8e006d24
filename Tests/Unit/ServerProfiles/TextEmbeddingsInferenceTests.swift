import Base
import Dialects
import Gossip
import Selection
import Testing
import Transport

@testable import ServerProfiles

@Suite struct TextEmbeddingsInferenceTests {
    @Test func itsOneModelHasAnyName() async {
        let info = #"{"model_id":"org/e5","max_input_length":512,"model_type":{"embedding":{"pooling":"mean"}}}"#
        let server = ScriptedServer(["/info": info, "/metrics": "te_queue_size 3"])
        let report = await server.poll()
        let observed = report.observation(of: "m")
        #expect(observed.contextTokens == 512 && observed.abilities.has == .embeddings && report.load.waiting == 3)
        server.otherwise = { ($0.path == "/health" ? 503 : 404, "") }
        #expect(await server.observe().state == .failed)
    }

    @Test func aWrongPathIsNoSuchServer() async {
        let server = ScriptedServer()
        #expect(await server.observe().state == .failed)
        #expect(server.messages.first?.contains("backend.url") == true)
    }
}
