import API
import Base
import Routing

extension MeshFindings {
    /// Fewer failures may be chance.
    private static let fewFailures = 5

    var models: [Finding] {
        let counts = Dictionary(grouping: health.outcomes ?? [], by: \.model)
        let there = Set(places.filter(\.isThere).map(\.name))
        let draining = Set(places.filter(\.node.draining).map(\.name))
        let loads = Dictionary(grouping: mesh.sites.flatMap(\.models), by: \.id)
        var failing: [RequestCounts] = []
        var found: [Finding] = []
        for model in catalog.models {
            let total = counts[model.id]?.first { $0.site == nil } ?? RequestCounts(model: model.id)
            let usable = model.sites.filter { $0.isUsable && !draining.contains($0.name) }
            // The models of a dead node are not broken themselves.
            found += model.sites.filter { $0.isBroken && there.contains($0.name) }.map { broken(model.id, at: $0) }
            guard !usable.isEmpty else {
                found.append(lost(model).hitting(total))
                continue
            }
            let sites = Set(usable.map(\.site))
            let worst = outliers(counts[model.id]?.filter { $0.site.map(sites.contains) == true } ?? [])
            failing += worst
            let explained = worst.reduce(0) { $0 + $1.failures }
            let load = ModelLoads(loads[model.id] ?? [])
            if total.failures > explained {
                found.append(failures(total, unexplained: total.failures - explained, slots: load.slots))
            } else if load.waiting > 0, load.running >= load.slots {
                found.append(
                    .warn("model", "\(model.id) is full: \(load.waiting) in line", "add sites, or slots at one")
                        .about(model: model.id))
            }
            if sites.count == 1 { found += lastSite(model, usable[0].site) }
        }
        return found + Dictionary(grouping: failing) { $0.site ?? "" }.sorted { $0.key < $1.key }.map(siteFails)
    }

    /// Successors that no site offers, most likely misspelt.
    var successors: [Finding] {
        let offered = Set(catalog.models.flatMap { [$0.id] + $0.sites.flatMap { $0.aliases ?? [] } })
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

    private func broken(_ model: String, at place: CatalogAnswer.Site) -> Finding {
        let why = place.stateReason.map { ": \($0)" } ?? ""
        return .warn(
            "backend", "\(model) is \(place.state) at \(place.name)\(why)", "look at its server: meshnode doctor, there"
        ).about(site: place.site, node: place.node, model: model, since: since(place.site, place.node, model))
    }

    private func lost(_ model: CatalogAnswer.Model) -> Finding {
        let states = model.sites.map { "\($0.isUsable ? "draining" : $0.state) at \($0.site)" }
        return .fail(
            "model", "\(model.id) is available at no site: \(states.listed)", "requests are refused until one is back"
        ).about(model: model.id, since: lastLoss(model.id, model.sites), alert: .modelLost)
    }

    private func lastSite(_ model: CatalogAnswer.Model, _ site: String) -> [Finding] {
        let others = model.sites.filter { $0.site != site }
        guard !others.isEmpty else { return [] }
        let names = Set(others.map(\.site)).sorted().listed
        return [
            .warn("model", "\(model.id) is down to its last site, \(site)", "bring it back at \(names)")
                .about(model: model.id, since: lastLoss(model.id, others))
        ]
    }

    private func lastLoss(_ model: String, _ places: [CatalogAnswer.Site]) -> String? {
        places.compactMap { since($0.site, $0.node, $0.isUsable ? nil : model) }.max()
    }

    /// - Parameter unexplained: the failures for which no failing site has a finding.
    private func failures(_ total: RequestCounts, unexplained: Int, slots: Int) -> Finding {
        let all = total.answered + total.failures
        let isSerious = unexplained >= Self.fewFailures && unexplained > all / 20
        return Finding(
            level: isSerious ? .fail : .warn, name: "request",
            what: "\(total.failures) of \(counted(all, "request")) for \(total.model) failed in the last 15 minutes, "
                + "with \(counted(slots, "slot")): \(total.reason ?? "no reason is known")",
            advice: "add slots if it is full; else: meshnode receipts --outcome failed"
        ).about(model: total.model, since: total.began, alert: isSerious ? .requestsFail : nil).hitting(total)
    }

    /// The sites of one model that fail a tenth of their attempts, and three times as often as the others.
    private func outliers(_ sites: [RequestCounts]) -> [RequestCounts] {
        let failed = sites.reduce(0) { $0 + $1.failedAttempts }
        let attempts = sites.reduce(0) { $0 + $1.attempts }
        return sites.filter { site in
            let others = Double(failed - site.failedAttempts) / Double(max(attempts - site.attempts, 1))
            return site.failedAttempts >= Self.fewFailures
                && Double(site.failedAttempts) / Double(site.attempts) >= max(0.1, 3 * others)
        }
    }

    private func siteFails(_ site: String, _ models: [RequestCounts]) -> Finding {
        let sum = models.reduce(into: RequestCounts(model: "")) { $0.add($1) }
        let harm = sum.failures == 0 ? "other sites answered instead" : "users saw \(sum.failures)"
        return .fail(
            "site",
            "\(site) failed \(sum.failedAttempts) of \(sum.attempts) attempts for \(models.map(\.model).listed) "
                + "in the last 15 minutes, \(harm): \(sum.reason ?? "no reason is known")",
            "look at its server; until it is well: meshnode drain, there"
        ).about(site: site, model: models.count == 1 ? models[0].model : nil, since: sum.began, alert: .siteFails)
            .hitting(sum)
    }
}

extension CatalogAnswer.Site {
    fileprivate var name: String { "\(site)/\(node)" }
    fileprivate var isUsable: Bool { ["running", "starting", "queued", "stopped"].contains(state) }
    fileprivate var isBroken: Bool { ["failed", "offline", "disconnected"].contains(state) }
}

extension RequestCounts {
    fileprivate var attempts: Int { answered + failedAttempts }
    fileprivate var began: String? { since.map { Timestamp.text(seconds: $0) } }
}

extension Finding {
    fileprivate func hitting(_ counts: RequestCounts) -> Finding {
        var copy = self
        if counts.failures > 0 { (copy.requests, copy.users) = (counts.failures, counts.users) }
        return copy
    }
}
