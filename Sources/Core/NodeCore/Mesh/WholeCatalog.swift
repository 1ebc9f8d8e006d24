import Base
import FoundationEssentials
import Gossip
import Trust

/// A catalog that is too large for a gossip record, as its node serves it. The signed record has a part of it and this text's digest.
struct WholeCatalog: Codable, Equatable {
    /// Models that differ only in their IDs, as the adapters of one model do.
    struct Group: Codable, Equatable {
        var variant: Variant
        var otherIDs: [String]
    }

    static let path: StaticString = "/meshnode/v1/catalog"
    static let maxBytes = 4 << 20

    private var groups: [Group] = []
    /// The catalog without its models.
    private var rest: Catalog

    init(_ catalog: Catalog) {
        rest = catalog
        rest.models = []
        for var variant in catalog.models {
            let id = variant.id
            variant.id = groups.last?.variant.id ?? id
            if variant == groups.last?.variant {
                groups[groups.count - 1].otherIDs.append(id)
            } else {
                variant.id = id
                groups.append(Group(variant: variant, otherIDs: []))
            }
        }
    }

    /// Decodes a peer's text. Returns nil unless it has this digest and is within the limits.
    static func catalog(in bytes: [UInt8], digest: String) -> Catalog? {
        guard Self.digest(of: bytes) == digest, let whole = JSONCoding.decode(Self.self, bytes),
            whole.groups.reduce(0, { $0 + 1 + $1.otherIDs.count }) <= Catalog.maxModels
        else { return nil }
        var catalog = whole.rest
        catalog.models = whole.groups.flatMap { group in
            [group.variant]
                + group.otherIDs.map { id in
                    var variant = group.variant
                    variant.id = id
                    return variant
                }
        }
        return catalog
    }

    static func digest(of bytes: [UInt8]) -> String { Digest.hex(Digest.sha256(bytes)) }
}

extension Catalog {
    /// Maximum number of models of one node, with their adapters.
    package static let maxModels = 2048
}

/// What a node publishes of its catalog.
struct CatalogPublication {
    /// The content of the gossip record.
    let record: Catalog
    /// The encoded `WholeCatalog`; nil if the record has it all.
    let whole: [UInt8]?
    /// The IDs of the models that fit into neither.
    let omitted: [String]

    /// - Parameter recordBytes: the maximum size of a signed record.
    init(_ catalog: Catalog, recordBytes: Int) {
        let room = Self.contentBytes(inRecordOf: recordBytes)
        var part = catalog
        part.models = []
        if Self.count(of: catalog.models, within: room - Self.encoded(part).count) == catalog.models.count {
            (record, whole, omitted) = (catalog, nil, [])
            return
        }
        var served = catalog
        var text = Self.encoded(WholeCatalog(served))
        while text.count > WholeCatalog.maxBytes, !served.models.isEmpty {
            served.models.removeLast(max(served.models.count / 8, 1))
            text = Self.encoded(WholeCatalog(served))
        }
        (whole, omitted) = (text, catalog.models.dropFirst(served.models.count).map(\.id))
        part = Catalog(models: [], vouching: catalog.vouching)
        part.whole = WholeCatalog.digest(of: text)
        // The serving node applies it anyway.
        if Self.encoded(part).count > room / 2 { part.vouching = nil }
        func rank(_ variant: Variant) -> Int {
            (variant.state == .running || variant.start != nil ? 0 : 2) + (variant.parent == nil ? 0 : 1)
        }
        let ranked = served.models.sorted { rank($0) < rank($1) }
        let links = catalog.linked ?? [:]
        let left = room - Self.encoded(part).count - links.keys.reduce(12) { $0 + $1.utf8.count + 6 }
        part.models = Array(ranked.prefix(Self.count(of: ranked, within: left) { links.count * ($0.id.utf8.count + 3) }))
        let ids = Set(part.models.map(\.id))
        part.linked = catalog.linked?.mapValues { $0.filter(ids.contains) }
        record = part
    }

    /// The loads that fit into a record beside the demands: first those of the models that the catalog's record has.
    func loads(_ all: [ModelLoad], beside demands: [ModelDemand], recordBytes: Int) -> [ModelLoad] {
        guard whole != nil else { return all }
        let ids = Set(record.models.map(\.id))
        let total = Self.contentBytes(inRecordOf: recordBytes)
        var room = total - min(demands.reduce(0) { $0 + Self.maxBytes(of: $1) }, Int(Double(total) * Self.demandShare))
        return Array(
            (all.filter { ids.contains($0.id) } + all.filter { !ids.contains($0.id) }).prefix {
                room -= Self.maxBytes(of: $0)
                return room >= 0
            })
    }

    /// The demands that fit into a record beside the loads, the largest first; nil if none does.
    static func demands(_ all: [ModelDemand], beside loads: [ModelLoad], recordBytes: Int) -> [ModelDemand]? {
        guard !all.isEmpty else { return nil }
        var room = contentBytes(inRecordOf: recordBytes) - encoded(loads).count
        let fitting = all.sorted { $0.mean + $0.backlog > $1.mean + $1.backlog }.prefix { demand in
            room -= maxBytes(of: demand)
            return room >= 0
        }
        return fitting.isEmpty ? nil : Array(fitting)
    }

    /// The part of a record that demands may take from loads.
    private static let demandShare = 0.25

    private static func maxBytes(of demand: ModelDemand) -> Int {
        (demand.sites + demand.unfunded).reduce(2 * demand.id.utf8.count + 180) { $0 + $1.utf8.count + 3 }
    }

    private static func maxBytes(of load: ModelLoad) -> Int {
        let optional = (load.servers == nil ? 0 : 240) + (load.work == nil ? 0 : 130) + (load.waitCause == nil ? 0 : 24)
        return 2 * load.id.utf8.count + 220 + optional
    }

    /// A record is in base64, and has a header, a signature, and names of up to 63 bytes.
    private static func contentBytes(inRecordOf bytes: Int) -> Int { (bytes - 300) * 3 / 4 - 480 }

    /// How many of the first models fit.
    private static func count(of models: [Variant], within bytes: Int, extra: (Variant) -> Int = { _ in 0 }) -> Int {
        var room = bytes
        return models.prefix {
            room -= encoded($0).count + 1 + extra($0)
            return room >= 0
        }.count
    }

    private static func encoded(_ value: some Encodable) -> [UInt8] {
        let encoder = JSONEncoder()
        encoder.outputFormatting = .sortedKeys
        return (try? encoder.encode(value)).map { Array($0) } ?? []
    }
}
