import Base
import Dialects
import Gossip
import Selection
import Testing
import Transport

@testable import ServerProfiles

@Suite struct TensorRTLLMTests {
    @Test func itsLoadIsReadWithoutDrainingItsStatistics() async {
        let server = ScriptedServer(owner: "tensorrt_llm", ["/prometheus/metrics": "trtllm_num_requests_running 2"])
        #expect(await server.poll().load.running == 2)
        #expect(!server.paths.contains("/metrics"))
    }

    @Test(arguments: [
        "prompt length (9000.0) should not exceed max_num_tokens (8192)", "should not exceed max_seq_len (8192)",
    ])
    func aLongPromptIsRecognized(message: String) { #expect(ContextOverflow.isReported(status: 400, Array(message.utf8))) }
}
