import APITypes
import Gossip
import OperatingSystem
import Selection
import ServerProfiles

/// Finds where one name does not behave the same at every site, and where one model has two names.
///
/// These are only warnings, and no request is routed by a comparison. So a site's false results can withdraw nothing but its own offers.
struct SiteDifferences {
    private struct Offer {
        let model: String
        let place: CatalogResponse.Site

        var engine: String? { place.engine.value }
        func tokens(of conversation: ProbeConversation) -> Int? { place.probe?.promptTokens[conversation.rawValue] }
    }

    /// The offers of each model. Adapters would only repeat the findings of their parents.
    private let models: [[Offer]]

    init(_ catalog: CatalogResponse) {
        models = catalog.models.map { model in
            model.sites.filter { $0.isUsable && $0.parent == nil }.map { Offer(model: model.id, place: $0) }
        }
    }

    var findings: [Finding] {
        models.joined().flatMap(Self.faults) + models.compactMap(Self.differentTemplates) + doubleNames
    }

    private static func faults(of offer: Offer) -> [Finding] {
        let place = offer.place
        return (place.probe?.faults ?? []).map { fault in
            let withdrawn = fault.capability.names.first(where: place.withdrawn.contains)
            let effect = withdrawn.map { ", so requests that need \($0) go to other sites, or are refused" } ?? ""
            return .warn(
                "probe", "\(offer.model) at \(place.name): \(fault.symptom)\(effect)",
                ProbeRules.advice(on: fault, engine: offer.engine) + " there"
            )
            .about(site: place.site, node: place.node, model: offer.model)
        }
    }

    // MARK: Chat templates

    private static func differentTemplates(among offers: [Offer]) -> Finding? {
        for conversation in ProbeConversation.allCases {
            let counted = offers.filter { $0.tokens(of: conversation) != nil }
            let comparable = Dictionary(grouping: counted) {
                conversation.isComparableAcrossEngines ? "" : "\($0.engine ?? "") \($0.place.engineVersion.value ?? "")"
            }
            for (_, offers) in comparable.sorted(by: { $0.key < $1.key }) {
                let byCount = Dictionary(grouping: offers) { $0.tokens(of: conversation) ?? 0 }
                if byCount.count > 1 { return finding(onCounts: byCount, of: offers[0].model) }
            }
        }
        return nil
    }

    /// Sites are counted, so that none is in the majority by running many nodes.
    private static func finding(onCounts byCount: [Int: [Offer]], of model: String) -> Finding {
        let groups = byCount.sorted { (sites(of: $0.value).count, $0.key) > (sites(of: $1.value).count, $1.key) }
        let hasMajority = sites(of: groups[0].value).count > sites(of: groups[1].value).count
        let suspects = groups.dropFirst(hasMajority ? 1 : 0).flatMap(\.value)
        let counts = groups.map { "\($0.key) at \($0.value.map(\.place.name).listed)" }.joined(separator: "; ")
        let advice = Set(suspects.map { ProbeRules.advice(on: .serversDiffer, engine: $0.engine) }).sorted().joined(
            separator: "; ")
        let suspectSites = sites(of: suspects).sorted()
        return .warn(
            "probe",
            "\(model) seems to have different chat templates or tokenizers: the prompt tokens of one conversation are \(counts)",
            "at \(suspectSites.listed): \(advice)"
        ).about(site: suspectSites.count == 1 ? suspectSites[0] : nil, model: model)
    }

    private static func sites(of offers: [Offer]) -> Set<String> { Set(offers.map(\.place.site)) }

    // MARK: Names

    /// Offers are of one model if they name the same repository, differ only in spelling, or have the same weights and count alike.
    private var doubleNames: [Finding] {
        var alike: [String: [Offer]] = [:]
        for offer in models.joined() where offer.place.retires == nil {
            alike["name " + ProbeResults.plainName(of: offer.place.repository.value ?? offer.model), default: []].append(
                offer)
            guard let weights = offer.place.probe?.weights, let tokens = offer.tokens(of: .question) else { continue }
            alike["weights \(weights) \(tokens)", default: []].append(offer)
        }
        var reported: Set<Set<String>> = []
        return alike.sorted { $0.key < $1.key }.map(\.value).filter(Self.preventsFailover).compactMap { offers in
            let byName = Dictionary(grouping: offers, by: \.model).sorted { $0.key < $1.key }
            guard reported.insert(Set(byName.map(\.key))).inserted else { return nil }
            let names = byName.map { "\($0.key) at \(Self.sites(of: $0.value).sorted().listed)" }
            return .warn(
                "name", "one model seems to have several names, so its requests cannot fail over: \(names.listed)",
                "give it one id at all sites, and keep the others as aliases"
            ).about(model: byName[0].key)
        }
    }

    /// Whether no name reaches all their sites. Different revisions and data types are reasons for different names.
    private static func preventsFailover(_ offers: [Offer]) -> Bool {
        let facts: [KeyPath<CatalogResponse.Site, Fact<String>>] = [\.repository, \.revision, \.dtype]
        guard facts.allSatisfy({ fact in Set(offers.compactMap { $0.place[keyPath: fact].value }).count <= 1 }) else {
            return false
        }
        let count = sites(of: offers).count
        return !Dictionary(grouping: offers, by: \.model).values.contains { sites(of: $0).count == count }
    }
}
