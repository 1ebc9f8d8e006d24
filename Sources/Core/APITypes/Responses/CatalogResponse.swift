import Base
import Gossip
import Selection

/// `GET /mesh/catalog`: each model's variants and their sites.
package struct CatalogResponse: Codable, Sendable {
    package struct Model: Codable, Sendable {
        package var id: String
        package var sites: [Site]

        package init(id: String, sites: [Site]) {
            self.id = id
            self.sites = sites
        }
    }

    /// A model at one node.
    package struct Site: Codable, Sendable {
        struct Version: Codable {
            var generation: UInt64?
            var sequence: UInt64?
        }

        struct Provenances: Codable {
            var contextTokens: String
            var capabilities: String
        }

        package var site: String
        package var node: String
        @OneOf<ModelState> package var state: String
        package var stateReason: String?
        var etaSeconds: Double?
        /// The sites whose requests start the model.
        package var startsFor: [String]
        var kept: Bool
        var backend: String
        var directFor: [String]
        package var aliases: [String]
        var contextTokens: Int?
        var capabilities: [String]
        package var withdrawn: [String]
        @Omitted package var probe: ProbeResults?
        package var parent: String?
        package var policy: String?
        /// Whether access rules limit who may use it.
        package var restricted: Bool
        var highAssurance: Bool
        var dataClasses: [String]
        @OneOfOrNull<DataPath> var path: String?
        package var retires: String?
        package var successor: String?
        @Omitted var maintenance: AnnouncedMaintenance?
        var version: Version
        var ageSeconds: Double?
        package var repository: Fact<String>
        package var revision: Fact<String>
        package var dtype: Fact<String>
        @Omitted package var evidence: WeightsEvidence?
        package var engine: Fact<String>
        package var engineVersion: Fact<String>
        var provenance: Provenances
    }

    @Time var at = Timestamp.now
    package var models: [Model]

    package init(models: [Model]) { self.models = models }
}

extension CatalogResponse.Site {
    /// - Parameter node: nil for a node of a linked federation.
    package init(_ candidate: Candidate, at node: NodeView?, now: UInt64) {
        let variant = candidate.variant
        self.init(
            site: candidate.node.siteName, node: candidate.node.node, state: candidate.state.rawValue,
            stateReason: variant.stateReason, etaSeconds: variant.etaSeconds, startsFor: variant.start?.sites ?? [],
            kept: variant.start?.isKept ?? false, backend: variant.backend, directFor: variant.direct?.entrySites ?? [],
            aliases: variant.aliases, contextTokens: variant.contextTokens.value,
            capabilities: variant.capabilities.value ?? [], withdrawn: variant.withdrawnCapabilities.names,
            probe: variant.probe, parent: variant.parent, policy: variant.policy, restricted: variant.isRestricted,
            highAssurance: variant.highAssurance, dataClasses: variant.dataClasses, path: variant.path?.rawValue,
            retires: variant.retirement?.day, successor: variant.retirement?.successor,
            maintenance: node?.identity?.maintenance.map(AnnouncedMaintenance.init),
            version: Version(generation: node?.catalogVersion?.generation, sequence: node?.catalogVersion?.sequence),
            ageSeconds: candidate.isLocal ? 0 : node?.lastContactAt.ageSeconds(now: now), repository: variant.repository,
            revision: variant.revision, dtype: variant.dtype, evidence: variant.evidence, engine: variant.engine,
            engineVersion: variant.engineVersion,
            provenance: Provenances(
                contextTokens: variant.contextTokens.provenance.rawValue,
                capabilities: variant.capabilities.provenance.rawValue))
    }

    package func weights(of model: String) -> Weights {
        var variant = Variant(
            id: model, state: .unknown, backend: backend, repository: repository, revision: revision, dtype: dtype)
        variant.evidence = evidence
        return Weights(of: variant, at: site)
    }
}

extension Retirement {
    /// In UTC: `2026-12-01`.
    package var day: String { String(Timestamp.text(seconds: at).prefix(10)) }
}

/// `GET /mesh/load`: each model's load, as known to one node.
package struct LoadResponse: Codable, Sendable {
    package struct Site: Codable, Sendable {
        package var site: String
        package var node: String
        var ageSeconds: Double?
        package var models: [Model]
    }

    package struct Model: Codable, Sendable {
        package var id: String
        @OneOf<ModelState> package var state: String
        /// For an adapter, the model whose slots it shares.
        package var parent: String?
        package var slots: Int
        package var running: Int
        package var waiting: Int
        @OneOfOrNull<WaitCause> package var waitCause: String?
        package var tokensPerSecond: Double?
        var queueSeconds: Double?
        package var timeToFirstTokenSeconds: Double?
        var walltimeRemainingSeconds: Double?
        var lentNodeHours: Double?
    }

    @Time var at = Timestamp.now
    package var sites: [Site]
    @Omitted package var heavyUsers: [HeavyUser]?

    package init(sites: [Site]) { self.sites = sites }
}

extension LoadResponse.Site {
    package init(_ node: NodeView, isSelf: Bool, models: [LoadResponse.Model], now: UInt64) {
        let ageSeconds = isSelf ? 0 : node.loadReceivedAt?.ageSeconds(now: now)
        self.init(site: node.id.site, node: node.id.node, ageSeconds: ageSeconds, models: models)
    }
}

extension LoadResponse.Model {
    package init(id: String, _ candidate: Candidate, at node: NodeView, load: LiveLoad.Sample) {
        let reported = node.load?.models.first { $0.id == id }
        self.init(
            id: id, state: candidate.state.rawValue, parent: candidate.variant.parent, slots: load.slots,
            running: load.running, waiting: load.waiting, waitCause: load.waiting > 0 ? reported?.waitCause?.rawValue : nil,
            tokensPerSecond: reported?.tokensPerSecond, queueSeconds: reported?.queueSeconds,
            timeToFirstTokenSeconds: reported?.timeToFirstTokenSeconds,
            walltimeRemainingSeconds: reported?.walltimeRemainingSeconds, lentNodeHours: reported?.servers?.lentNodeHours)
    }
}
