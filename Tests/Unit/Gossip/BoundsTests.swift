import FoundationEssentials
import Gossip
import Testing

@Suite struct BoundsTests {
    @Test func aPeersLoadCannotOverflowASum() throws {
        let text = #"{"id":"m","slots":9223372036854775807,"running":-5,"waiting":1,"queueSeconds":1e300}"#
        let load = try JSONDecoder().decode(ModelLoad.self, from: Data(text.utf8))
        #expect(load.slots == 999_999 && load.running == 0 && load.waiting == 1 && load.queueSeconds == 1e9)
    }
}
