import FoundationEssentials
import Testing

@testable import Gossip

@Suite struct DirectOfferTests {
    /// A dead node is retained longer, but not forever, if its catalog offers its endpoints to others.
    @Test func aNodeThatOffersItsEndpointsIsKeptLonger() throws {
        var settings = Settings()
        settings.deadAfterSeconds = 10
        settings.forgetAfterSeconds = 20
        settings.offerKeptSeconds = 200
        let network = TestNetwork(count: 4, settings: settings)
        let offer = DirectOffer(
            entrySites: ["s0"], maxAgeSeconds: 300, endpoint: "e", function: "f", style: "meshnode", server: "{}",
            upstreamModel: "m", slots: 1)
        let variant = Variant(id: "m", state: .running, backend: "globusCompute", direct: offer)
        network.script(
            .run(5), .publish("s1", .catalog(Catalog(models: [variant]))), .run(10), .crash("s1"), .crash("s2"), .run(100))
        let view = try #require(network.machines[node("s0")]?.view)
        #expect(view[node("s1")]?.state == .dead)
        #expect(view[node("s1")]?.catalog?.models.first?.direct == offer)
        #expect(view[node("s2")] == nil, "one that offers nothing is forgotten as ever")
        network.perform(.run(250))
        #expect(network.machines[node("s0")]?.view[node("s1")] == nil)
    }
}

@Suite struct StartOfferTests {
    private func read(_ json: String) throws -> StartOffer {
        try JSONDecoder().decode(StartOffer.self, from: Data(json.utf8))
    }

    /// Earlier versions send neither `guess` nor `kept`, and both are omitted when false.
    @Test func offersOfEarlierVersionsAreDecoded() throws {
        #expect(try read(#"{"sites":["a"],"seconds":5}"#) == StartOffer(sites: ["a"], seconds: 5))
        let plain = try JSONEncoder().encode(StartOffer(sites: ["a"], seconds: 5))
        #expect(!String(decoding: plain, as: UTF8.self).contains("kept"))
        for offer in [
            StartOffer(sites: ["a"], seconds: 5, isGuess: true), StartOffer(sites: [], seconds: 5, isKept: true),
        ] {
            #expect(try JSONDecoder().decode(StartOffer.self, from: JSONEncoder().encode(offer)) == offer)
        }
        #expect(StartOffer(sites: [], seconds: 5).knownSeconds == 5)
        #expect(StartOffer(sites: [], seconds: 5, isGuess: true).knownSeconds == nil)
    }

    @Test func displacedModelsAddToTheCost() throws {
        var offer = StartOffer(sites: ["a"], seconds: 90)
        offer.displacedSeconds = 240
        #expect(try JSONDecoder().decode(StartOffer.self, from: JSONEncoder().encode(offer)).costMinutes == 5)
    }

    @Test(arguments: [
        #"{"sites":["a"],"seconds":-1}"#, #"{"sites":["a"],"seconds":1e300}"#, #"{"sites":["a"],"seconds":5,"kept":"yes"}"#,
        #"{"sites":["a"],"seconds":5,"displacedSeconds":-1}"#, #"{"sites":["a"],"seconds":5,"displacedSeconds":1e300}"#,
    ])
    func invalidOffersAreRefused(json: String) { #expect(throws: (any Error).self) { try read(json) } }
}
