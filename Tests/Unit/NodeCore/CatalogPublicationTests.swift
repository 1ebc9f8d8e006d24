import Gossip
import Testing

@testable import NodeCore

private func catalog(adapters: Int) -> Catalog {
    let adapters = (0..<adapters).map { number in
        var adapter = Variant(id: "lora-\(number)", state: .running, backend: "openai")
        adapter.parent = "base"
        return adapter
    }
    return Catalog(
        models: [Variant(id: "stopped", state: .stopped, backend: "openai")] + adapters + [
            Variant(id: "base", state: .running, backend: "openai")
        ])
}

private let second: UInt64 = 1_000_000_000

@Suite struct CatalogPublicationTests {
    @Test func aSmallCatalogIsItsRecord() {
        let publication = CatalogPublication(catalog(adapters: 3), recordBytes: 65_536)
        #expect(publication.record == catalog(adapters: 3) && publication.whole == nil)
    }

    @Test func aLargeCatalogsRecordHasWhatIsMostUseful() throws {
        let publication = CatalogPublication(catalog(adapters: 2000), recordBytes: 65_536)
        #expect(publication.record.models.prefix(2).map(\.id) == ["base", "lora-0"] && publication.record.models.count > 50)
        let (text, digest) = (try #require(publication.whole), try #require(publication.record.whole))
        #expect(WholeCatalog.catalog(in: text, digest: digest) == catalog(adapters: 2000) && publication.omitted.isEmpty)
        #expect(WholeCatalog.catalog(in: text + [0x20], digest: digest) == nil)
    }

    @Test func aPeersCatalogHasALimit() throws {
        let publication = CatalogPublication(catalog(adapters: Catalog.maxModels), recordBytes: 65_536)
        #expect(
            WholeCatalog.catalog(in: try #require(publication.whole), digest: try #require(publication.record.whole)) == nil)
    }

    @Test func anOutdatedCatalogIsUsedOnlyBriefly() {
        var record = Catalog(models: [Variant(id: "base", state: .stopped, backend: "openai")])
        record.whole = "new"
        var fetched = FetchedCatalog()
        fetched.didReceive(catalog(adapters: 1), digest: "old", now: 0)
        let meanwhile = fetched.catalog(for: record, now: 2 * second)
        #expect(meanwhile?.models.map(\.id) == ["base", "stopped", "lora-0"] && meanwhile?.models.first?.state == .stopped)
        #expect(fetched.isDue(now: 2 * second))
        #expect(fetched.catalog(for: record, now: 13 * second) == nil)
    }
}
