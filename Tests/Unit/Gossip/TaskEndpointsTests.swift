import FoundationEssentials
import Gossip
import Testing

@Test func aPeersUnsafeEndpointsAndUnknownLevelsAreDropped() throws {
    let endpoints = Data(#"{"names":["segment","../admin","a?b","%2e","v2/masks.png"],"tied":true}"#.utf8)
    #expect(
        try JSONDecoder().decode(TaskEndpoints.self, from: endpoints)
            == TaskEndpoints(names: ["segment", "v2/masks.png"], isTiedToSite: true))
    let levels = Data(#"{"levels":["high","endless","low"],"default":"endless"}"#.utf8)
    #expect(try JSONDecoder().decode(ReasoningLevels.self, from: levels) == ReasoningLevels(levels: [.low, .high]))
}
