import APITypes
import Base
import Gossip
import OperatingSystem

/// The problems in a federation as one node sees them, worst first.
package struct MeshFindings {
    package let mesh: TopologyResponse
    package let catalog: CatalogResponse
    package let health: HealthResponse
    /// The changes of each node and model, by site, node and model.
    private let history: [[String?]: [StateChange]]
    /// Seconds since 1970, by the clock of the node that was asked.
    private let now: Int64

    package init(mesh: TopologyResponse, catalog: CatalogResponse, health: HealthResponse, history: [StateChange] = []) {
        self.mesh = mesh
        self.catalog = catalog
        self.health = health
        self.history = Dictionary(grouping: history, by: \.subject)
        now = Timestamp.seconds(mesh.at) ?? 0
    }

    /// Warning and failure thresholds for a certificate's remaining life. Certificates renew at half of a life of days, so one that expires this
    /// soon has failed to renew.
    private static let certificateSeconds: (warning: Int64, failure: Int64) = (48 * 3600, 12 * 3600)
    /// A round trip halfway around the earth is faster than this (200 ms in fiber).
    private static let slowLinkMilliseconds = 250.0
    /// Users notice a submission delay longer than this.
    private static let slowSubmissionSeconds = 30.0
    /// A healthy disk writes this many entries within seconds.
    private static let maxQueuedEntries = 1000
    /// A few requests wait for a moment wherever several arrive together.
    private static let maxBriefQueue = 16

    package var all: [Finding] {
        let findings =
            membership + certificates + models + successors + machines + limits + extremeClockSkews
            + versions + jobs + federationLinks + SiteDifferences(catalog).findings
            + DifferingWeights(catalog: catalog).findings
            + WaitFindings(catalog: catalog, health: health, now: now).all
        func impact(_ finding: Finding) -> (Int, Int) { (finding.level == .fail ? 1 : 0, finding.requests ?? 0) }
        return findings.sorted { impact($0) > impact($1) }
    }

    /// When a node, or a model there, was last seen to go from working to not working.
    package func since(_ site: String, _ node: String, _ model: String? = nil) -> String? {
        history[[site, node, model]]?.reversed().prefix { !["alive", "running", "stopped"].contains($0.state) }.last?.at
    }

    struct Member {
        let site: TopologyResponse.Site
        let node: TopologyResponse.Node
        var name: String { "\(site.site)/\(node.node)" }
        var isReachable: Bool { node.state == "alive" || node.state == "suspect" }
    }

    var members: [Member] { mesh.sites.flatMap { site in site.nodes.map { Member(site: site, node: $0) } } }
    private var reachableNames: Set<String> { Set(members.filter(\.isReachable).map(\.name)) }

    // MARK: Nodes and links

    private static let adviceIfLost = "check that the machine and meshnode are running, and read meshnode status there"

    /// To a revoked node all others look lost.
    private var membership: [Finding] {
        guard let own = health.nodes.first, let reason = own.revoked else { return nodes + forgottenNodes + links }
        let finding = Finding.fail(
            "node", "\(own.name) is no longer a member, and serves only its own models: \(reason)",
            "ask the federation's founder, or go on alone: meshnode federation leave")
        return [finding.about(site: own.site, node: own.node)]
    }

    private var nodes: [Finding] {
        members.compactMap { member in
            let (site, node) = (member.site.site, member.node.node)
            func finding(_ level: Finding.Level, _ what: String, _ advice: String) -> Finding {
                Finding(level: level, name: "node", what: "\(member.name) is \(what)", advice: advice)
                    .about(site: site, node: node, since: since(site, node), alert: level == .fail ? .nodeLost : nil)
            }
            switch member.node.state {
            case "dead": return finding(.fail, "dead", Self.adviceIfLost).ofAbsence
            case "unreachable":
                return finding(.fail, "unreachable", "check the machine and the network: meshnode doctor").ofAbsence
            case "suspect":
                return finding(.warn, "slow to respond", "it will recover or be dropped within seconds").ofAbsence
            case "alive" where member.node.draining:
                return finding(.warn, "draining", "no requests are sent there until: meshnode undrain")
            default: return nil
            }
        }
    }

    /// Lost nodes that gossip has dropped from its view, or that this node has not seen since its own restart.
    ///
    /// They have no alert: a node that was retired by switching it off looks the same.
    private var forgottenNodes: [Finding] {
        let known = Set(members.map(\.name))
        let lost: Set<String?> = ["unreachable", "dead"]
        return history.values.compactMap { changes -> Finding? in
            guard let last = changes.last, last.model == nil, !known.contains("\(last.site)/\(last.node)"),
                lost.contains(last.state == "gone" ? last.was : last.state),
                let seconds = Timestamp.seconds(last.at), now - seconds < 7 * 86_400
            else { return nil }
            return Finding.warn(
                "node", "\(last.site)/\(last.node) was lost and has not returned", Self.adviceIfLost
            ).about(site: last.site, node: last.node, since: since(last.site, last.node)).ofAbsence
        }.sorted { $0.what < $1.what }
    }

    private var links: [Finding] {
        // A down link to a node that is itself down is not worth reporting.
        let reachable = reachableNames
        let down = mesh.links.filter { reachable.contains($0.to) && $0.state != "up" }.map(\.to)
        var findings: [Finding] = []
        if !down.isEmpty {
            findings.append(
                .fail(
                    "link", "no link to \(down.listed)",
                    "it is blocked here, or the network path is closed: meshnode blocks, doctor")
            )
        }
        // Nodes that others report as alive, but that do not respond to this node.
        let reached = Set(mesh.links.filter { $0.state == "up" }.map(\.to))
        for node in health.nodes where reached.contains(node.name) && node.clockAheadSeconds == nil {
            guard let problem = node.problem else { continue }
            findings.append(
                .warn("link", "\(node.name) does not report its health: \(problem)", "meshnode doctor tests the connection"))
        }
        for link in mesh.links where link.state == "up" {
            guard let milliseconds = link.rttMilliseconds, milliseconds > Self.slowLinkMilliseconds else { continue }
            findings.append(
                .warn(
                    "link", "the link to \(link.to) is slow: \(short(milliseconds)) ms round trip",
                    "check the network between them"))
        }
        return findings
    }

    private var federationLinks: [Finding] {
        mesh.federationLinks.filter { $0.state == FederationLinkState.down.rawValue }.map {
            .fail("link", "the link with \($0.federation) is down: \($0.reason ?? "no reason is known")", $0.advice)
        }
    }

    private var certificates: [Finding] {
        members.filter(\.isReachable).compactMap { member in
            guard let text = member.node.certificateExpires, let end = Timestamp.seconds(text),
                end - now < Self.certificateSeconds.warning
            else { return nil }
            let expiry = end > now ? "expires in \(Lifetime.text(seconds: end - now))" : "has expired"
            return Finding(
                level: end - now < Self.certificateSeconds.failure ? .fail : .warn, name: "certificate",
                what: "the certificate of \(member.name) \(expiry)",
                advice: "check that a registration authority is up, then: meshnode federation renew"
            ).about(site: member.site.site, node: member.node.node)
        }
    }

    // MARK: Machines

    private var machines: [Finding] {
        health.nodes.flatMap { node -> [Finding] in
            var findings: [Finding] = []
            if node.unreachable == true {
                findings.append(
                    .fail(
                        "link", "other nodes cannot reach \(node.name), so its models serve its own users only",
                        NodeHealth.adviceIfUnreachable))
            }
            if node.twin == true {
                findings.append(
                    .fail(
                        "node", "two machines run as \(node.name), as after restoring one backup twice",
                        "stop one of them; to keep it, let it join as a new node, in an empty folder"))
            }
            if node.isolated == true {
                findings.append(
                    .warn(
                        "node", "\(node.name) is isolated: it serves only its own users, with its own models",
                        "to end it: meshnode isolate --off, at that node"))
            }
            if let ahead = node.clockAheadSeconds, ahead.magnitude > Finding.skewWarningSeconds {
                findings.append(
                    Finding(
                        level: ahead.magnitude > Finding.skewFailureSeconds ? .fail : .warn, name: "clock",
                        what:
                            "the clock of \(node.name) is \(short(ahead.magnitude)) s \(ahead < 0 ? "behind" : "ahead of") this node's",
                        advice: "correct the wrong clock: meshnode doctor"))
            }
            if let free = node.stateFreeBytes, free < Finding.freeSpaceWarningBytes {
                findings.append(
                    Finding(
                        level: free < Finding.freeSpaceFailureBytes ? .fail : .warn, name: "disk",
                        what: "\(node.name) has \(free >> 20) MiB left for its state", advice: "free disk space there"))
            }
            if let queued = node.heldEntries, queued > Self.maxQueuedEntries {
                findings.append(
                    .warn("disk", "\(node.name) holds \(queued) entries that it cannot write", "check its log and its disk"))
            }
            if let seconds = node.globusQueueSeconds, seconds > Self.slowSubmissionSeconds {
                findings.append(
                    .warn(
                        "globus",
                        "Globus tasks of \(node.name) wait \(short(seconds)) s until they are submitted to Globus Compute",
                        "Globus limits the rate of submissions: see \(ManualPage.globusRules)"))
            }
            return findings.map { $0.about(site: node.site, node: node.node) }
        }
    }

    /// Limits that a node has run into.
    private var limits: [Finding] {
        health.nodes.flatMap { node -> [Finding] in
            var findings: [Finding] = []
            if let count = node.refusedConnections {
                findings.append(
                    .warn(
                        "connections",
                        "\(node.name) has refused \(counted(count, "connection")), the last within 15 minutes",
                        "raise limits.connections there; one address may use a quarter, unless it is in trustedProxies"))
            }
            if let count = node.unofferedModels {
                findings.append(
                    .warn(
                        "catalog",
                        "\(node.name) cannot offer \(counted(count, "model")), such as \(node.firstUnofferedModel ?? "")",
                        "narrow the patterns in discover and adapters; for the limits, see \(ManualPage.models)"))
            }
            if let count = node.modelsWithoutScheduler {
                findings.append(
                    .warn(
                        "scheduler",
                        "\(node.name) cannot start servers of \(counted(count, "model")), such as \(node.firstSchedulerError ?? "")",
                        "running servers keep answering, and new starts wait: check the scheduler, or Globus and its endpoint"
                    ))
            }
            return findings.map { $0.about(site: node.site, node: node.node) }
        }
    }

    /// Problems of jobs that need a person.
    private var jobs: [Finding] {
        health.nodes.flatMap { node in
            node.jobProblems.map { problem in
                Finding.warn("job", "\(problem.model) at \(node.name): \(problem.what)", problem.advice)
                    .about(site: node.site, node: node.node, model: problem.model)
            }
        }
    }

    /// Nodes whose clocks are so far off that they cannot take part in the mesh.
    private var extremeClockSkews: [Finding] {
        let measured = health.nodes.filter { $0.clockAheadSeconds != nil }.map(\.name)
        let reported = health.nodes.flatMap(\.wrongClocks).filter {
            measured.count == 1 || !measured.contains($0.node)
        }
        return Dictionary(reported.map { ($0.node, $0.aheadSeconds) }) { $1 }.sorted(by: <).map { node, seconds in
            let offset = Lifetime.text(seconds: Int64(min(seconds.magnitude, 1e12)))
            return .fail(
                "clock", "the clock of \(node) is \(offset) \(seconds < 0 ? "behind" : "ahead"), too far for the mesh",
                "correct the wrong clock: timedatectl")
        }
    }

    private var versions: [Finding] {
        let known = members.filter { $0.isReachable && $0.node.version != nil }
        let byVersion = Dictionary(grouping: known) { $0.node.version ?? "" }
        guard byVersion.count > 1 else { return [] }
        let parts = byVersion.sorted { $0.key < $1.key }.map { "\($0.key) at \($0.value.map(\.name).listed)" }
        return [
            .warn("version", "nodes run \(parts.joined(separator: "; "))", "they are compatible; upgrade the older ones")
        ]
    }
}

extension MeshFindings {
    /// Fewer failures than this may be coincidence.
    private static let minSignificantFailures = 5

    package var models: [Finding] {
        let counts = Dictionary(grouping: health.outcomes, by: \.model)
        let reachable = reachableNames
        let draining = Set(members.filter(\.node.draining).map(\.name))
        let loads = Dictionary(grouping: mesh.sites.flatMap(\.models), by: \.id)
        var failing: [RequestCounts] = []
        var findings: [Finding] = []
        for model in catalog.models {
            let total = counts[model.id]?.first { $0.site == nil } ?? RequestCounts(model: model.id)
            // Another site's private model concerns this site only if its users ask for it.
            let isOfOthers = model.sites.allSatisfy { $0.restricted && $0.site != mesh.responder.site }
            if isOfOthers, total.answered + total.failures == 0 { continue }
            let usable = model.sites.filter { $0.isUsable && !draining.contains($0.name) }
            // The models of a dead node are not broken themselves.
            findings += model.sites.filter { $0.isBroken && reachable.contains($0.name) }.map {
                brokenBackend(model.id, at: $0)
            }
            guard !usable.isEmpty else {
                findings.append(lostModel(model).affecting(total).lackingSites)
                continue
            }
            let sites = Set(usable.map(\.site))
            let worst = outliers(counts[model.id]?.filter { $0.site.map(sites.contains) == true } ?? [])
            failing += worst
            let explained = worst.reduce(0) { $0 + $1.failures }
            let load = ModelLoads(loads[model.id] ?? [])
            if total.failures > explained {
                let slots = sites.contains { $0.contains(":") } ? nil : load.slots
                findings.append(failedRequests(total, unexplained: total.failures - explained, slots: slots))
            } else if let finding = longQueue(of: model.id, load) {
                findings.append(finding.about(model: model.id))
            }
            if sites.count == 1 { findings += lastSite(model, usable[0].site).map(\.lackingSites) }
        }
        return joiningOutages(in: findings)
            + Dictionary(grouping: failing) { $0.site ?? "" }.sorted { $0.key < $1.key }.map(failingSite)
    }

    private func longQueue(of model: String, _ load: ModelLoads) -> Finding? {
        if load.waiting > 0, load.running >= load.slots {
            let cause: WaitCause = load.waitCause == WaitCause.server.rawValue ? .server : .slots
            return .warn("model", "\(model) is full: \(load.waiting) queued", cause.advice)
        }
        guard load.waiting > Self.maxBriefQueue, let cause = load.waitCause.flatMap(WaitCause.init),
            let advice = cause.advice
        else { return nil }
        return .warn("model", "\(model) is busy: \(load.waiting) requests wait \(cause.phrase)", advice)
    }

    /// Findings for successor models that no site offers, most likely because of a typo.
    var successors: [Finding] {
        let offered = Set(catalog.models.flatMap { [$0.id] + $0.sites.flatMap(\.aliases) })
        return catalog.models.flatMap { model in
            model.sites.compactMap { place -> Finding? in
                guard let successor = place.successor, !offered.contains(successor) else { return nil }
                return Finding.warn(
                    "successor", "\(place.name) names \(successor) as the successor of \(model.id), but no site offers it",
                    "correct successor there, or offer that model before \(place.retires ?? "the date")"
                ).about(site: place.site, node: place.node, model: model.id)
            }
        }
    }

    private func brokenBackend(_ model: String, at place: CatalogResponse.Site) -> Finding {
        let reason = place.stateReason.map { ": \($0)" } ?? ""
        return .warn(
            "backend", "\(model) is \(place.state) at \(place.name)\(reason)",
            Self.advice(onBrokenBackend: place.stateReason)
        ).about(site: place.site, node: place.node, model: model, since: since(place.site, place.node, model))
    }

    private func lostModel(_ model: CatalogResponse.Model) -> Finding {
        let states = model.sites.map { "\($0.isUsable ? "draining" : $0.state) at \($0.site)" }
        return .fail(
            "model", "\(model.id) is available at no site: \(states.listed)", "requests are refused until a site recovers"
        ).about(model: model.id, since: lastLoss(model.id, model.sites), alert: .modelLost)
    }

    private func lastSite(_ model: CatalogResponse.Model, _ site: String) -> [Finding] {
        let others = model.sites.filter { $0.site != site }
        guard !others.isEmpty else { return [] }
        let names = Set(others.map(\.site)).sorted().listed
        return [
            .warn("model", "\(model.id) is down to its last site, \(site)", "bring it back at \(names)")
                .about(model: model.id, since: lastLoss(model.id, others))
        ]
    }

    private func lastLoss(_ model: String, _ places: [CatalogResponse.Site]) -> String? {
        places.compactMap { since($0.site, $0.node, $0.isUsable ? nil : model) }.max()
    }

    /// - Parameters:
    ///   - unexplained: the number of failures that no finding about a failing site covers.
    ///   - slots: nil if some are at linked sites, whose slots the topology lacks.
    private func failedRequests(_ total: RequestCounts, unexplained: Int, slots: Int?) -> Finding {
        let capacity = slots.map { ", with \(counted($0, "slot"))" } ?? ""
        let all = total.answered + total.failures
        let isSerious = unexplained >= Self.minSignificantFailures && unexplained > all / 20
        return Finding(
            level: isSerious ? .fail : .warn, name: "request",
            what: "\(total.failures) of \(counted(all, "request")) for \(total.model) failed in the last 15 minutes"
                + "\(capacity): \(total.reason ?? "no reason is known")",
            advice: Self.advice(onFailure: total.reason ?? "")
        ).about(model: total.model, since: total.sinceText, alert: isSerious ? .requestsFail : nil).affecting(total)
    }

    private static func advice(onFailure reason: String) -> String {
        if let advice = advice(onGlobus: reason) { return advice }
        if reason.contains("is not started for") { return "ask that site's operator to add your site to start.sites" }
        let isAboutStart = ["asked to start it", "job", "is being started", "the model is"].contains(where: reason.contains)
        if isAboutStart { return "ask that site's operator; meshnode jobs and the log there say more" }
        if reason.hasPrefix("interrupted") { return "a server or its job has ended: the log at that site says why" }
        if ["the node is ", "the node has left", "cannot connect"].contains(where: reason.contains) {
            return "a node or a server could not be reached; each request: meshnode receipts --outcome failed"
        }
        return "add servers if it is full; else: meshnode receipts --outcome failed"
    }

    /// The sites of one model that fail at least 10% of their attempts, and three times as often as the others.
    private func outliers(_ sites: [RequestCounts]) -> [RequestCounts] {
        let failed = sites.reduce(0) { $0 + $1.failedAttempts }
        let attempts = sites.reduce(0) { $0 + $1.attempts }
        return sites.filter { site in
            let others = Double(failed - site.failedAttempts) / Double(max(attempts - site.attempts, 1))
            return site.failedAttempts >= Self.minSignificantFailures
                && Double(site.failedAttempts) / Double(site.attempts) >= max(0.1, 3 * others)
        }
    }

    private func failingSite(_ site: String, _ models: [RequestCounts]) -> Finding {
        let sum = models.reduce(into: RequestCounts(model: "")) { $0.add($1) }
        let impact = sum.failures == 0 ? "other sites answered instead" : "users saw \(sum.failures)"
        return .fail(
            "site",
            "\(site) failed \(sum.failedAttempts) of \(sum.attempts) attempts for \(models.map(\.model).listed) "
                + "in the last 15 minutes, \(impact): \(sum.reason ?? "no reason is known")",
            sum.reason.flatMap(Self.advice(onGlobus:)) ?? "check its server; until it is fixed, run meshnode drain there"
        ).about(site: site, model: models.count == 1 ? models[0].model : nil, since: sum.sinceText, alert: .siteFails)
            .affecting(sum)
    }
}

extension CatalogResponse.Site {
    var name: String { "\(site)/\(node)" }
    var isUsable: Bool { ["running", "starting", "queued", "stopped"].contains(state) }
    fileprivate var isBroken: Bool { ["failed", "offline", "disconnected"].contains(state) }
}

extension RequestCounts {
    fileprivate var attempts: Int { answered + failedAttempts }
    fileprivate var sinceText: String? { since.map { Timestamp.text(seconds: $0) } }
}

extension Finding {
    fileprivate var lackingSites: Finding {
        var copy = self
        copy.lacksSites = true
        return copy
    }

    fileprivate var ofAbsence: Finding {
        var copy = self
        copy.isAbsence = true
        return copy
    }

    fileprivate func affecting(_ counts: RequestCounts) -> Finding {
        var copy = self
        if counts.failures > 0 { (copy.requests, copy.users) = (counts.failures, counts.users) }
        return copy
    }
}
