import Base
import Dialects
import Gossip
import Selection
import Testing
import Transport

@testable import ServerProfiles

@Suite struct LlamaCppTests {
    @Test func aSleepingServerIsLeftAlone() async {
        let server = ScriptedServer(owner: "llamacpp", ["/props": #"{"total_slots":2,"is_sleeping":true}"#])
        let observed = await server.observe()
        #expect(observed.state == .running && observed.slots == 2 && !observed.isInMemory)
        #expect(!server.paths.contains("/metrics"))
    }

    @Test func aRoutersModelStaysTheSameThroughItsLoads() async {
        let server = ScriptedServer(["/props": #"{"role":"router","max_instances":1}"#])
        server.pages["/v1/models"] = #"{"data":[{"id":"m","owned_by":"llamacpp","status":{"value":"unloaded"}}]}"#
        #expect(await server.observe().state == .stopped)
        server.pages["/v1/models"] =
            #"{"data":[{"id":"m","owned_by":"llamacpp","status":{"value":"loaded"},"meta":{"n_ctx":9}}]}"#
        let report = await server.poll()
        #expect(report.newModels.isEmpty && report.memory?.loaded == ["m"] && report.memory?.capacity == 1)
    }
}
