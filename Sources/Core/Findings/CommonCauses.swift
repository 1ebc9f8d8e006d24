import APITypes
import Base
import OperatingSystem

/// Gives one cause one finding, however many models it touches.
extension MeshFindings {
    /// A cause that is named is common to two models. Without a name, it takes more to tell one.
    private static let minModelsWithReason = 2
    private static let minModelsWithoutReason = 4

    private struct Outage: Hashable {
        let site: String
        let node: String
        let state: String
        let reason: String?
    }

    /// Joins the findings of the models that are broken at one node in the same way.
    func joiningOutages(in findings: [Finding]) -> [Finding] {
        let reported = Set(findings.filter { $0.name == "backend" }.map { [$0.site, $0.node, $0.model] })
        var outages: [Outage: [String]] = [:]
        for model in catalog.models {
            for place in model.sites where reported.contains([place.site, place.node, model.id]) {
                let outage = Outage(site: place.site, node: place.node, state: place.state, reason: place.stateReason)
                outages[outage, default: []].append(model.id)
            }
        }
        let common = outages.filter { outage, models in
            guard let reason = outage.reason else { return models.count >= Self.minModelsWithoutReason }
            return models.count >= Self.minModelsWithReason || Self.advice(onGlobus: reason) != nil
        }
        return common.map(finding).sorted { $0.what < $1.what }.reduce(findings) { $0.explained(by: $1) }
    }

    private func finding(on outage: Outage, of models: [String]) -> Finding {
        let reason = outage.reason.map { ": \($0)" } ?? ""
        var finding = Finding.warn(
            "backend",
            "\(models.listed) \(models.count == 1 ? "is" : "are") \(outage.state) at \(outage.site)/\(outage.node)\(reason)",
            Self.advice(onBrokenBackend: outage.reason)
        ).about(site: outage.site, node: outage.node, model: models.count == 1 ? models.first : nil)
        finding.models = models
        return finding
    }

    static func advice(onBrokenBackend reason: String?) -> String {
        reason.flatMap(advice(onGlobus:)) ?? "check its server: meshnode doctor, there"
    }

    /// Nil unless the reason lies with Globus.
    static func advice(onGlobus reason: String) -> String? {
        if reason.contains(GlobusFault.outage) {
            return "the server is not at fault: wait for Globus, or check that the node there can reach it"
        }
        return reason.contains(GlobusFault.refusal) ? "meshnode globus check, there, says why" : nil
    }

    /// The findings with a cause in place of those that say only that some nodes, and their models, are lost.
    package func explain(_ findings: [Finding], by cause: Finding, separates: (_ site: String, _ node: String) -> Bool)
        -> [Finding]
    {
        let lost = catalog.models.filter { $0.sites.contains { separates($0.site, $0.node) } }.map(\.id)
        var failure = cause
        failure.level = .fail
        return findings.replacingEffects(of: failure) { finding in
            guard let site = finding.site, let node = finding.node else {
                return finding.lacksSites == true && finding.affectedModels.allSatisfy(lost.contains)
            }
            let isConcerned = separates(site, node) || (site, node) == (cause.site, cause.node)
            return finding.name == "certificate" ? isConcerned : finding.isAbsence == true && isConcerned
        }
    }
}

extension [Finding] {
    /// The findings with a cause in place of those that say only that its models are broken there, or lost.
    package func explained(by cause: Finding) -> [Finding] {
        let models = Set(cause.affectedModels)
        func isOfBackend(_ finding: Finding) -> Bool {
            let isThere = finding.site == cause.site && finding.node == cause.node
            return finding.name == "backend" && isThere && models.isSuperset(of: finding.affectedModels)
        }
        let broken = Set(filter(isOfBackend).flatMap(\.affectedModels))
        func isEffect(_ finding: Finding) -> Bool {
            // The node that has a failed job knows more about it than its health tells.
            if finding.name == "job", cause.name == "job", cause.what.hasPrefix(finding.what) { return true }
            return isOfBackend(finding) || finding.lacksSites == true && broken.isSuperset(of: finding.affectedModels)
        }
        return replacingEffects(of: cause, isEffect)
    }

    fileprivate func replacingEffects(of cause: Finding, _ isEffect: (Finding) -> Bool) -> [Finding] {
        let effects = filter(isEffect)
        let losses = effects.filter(\.isLoss)
        var joined = cause
        joined.since = cause.since ?? effects.compactMap(\.since).min()
        joined.alert = effects.compactMap(\.alert).first
        let others = filter { !isEffect($0) }
        guard !losses.isEmpty else { return cause.level == .fail ? [joined] + others : others + [joined] }
        joined.level = .fail
        joined.alert = Finding.Alert.modelLost.rawValue
        joined.lostModels = losses.flatMap { $0.lostModels ?? $0.affectedModels }
        joined.models = cause.models ?? joined.lostModels
        let requests = losses.compactMap(\.requests)
        joined.requests = requests.isEmpty ? nil : requests.reduce(0, +)
        joined.users = losses.compactMap(\.users).max()
        return [joined] + others
    }
}

extension Finding {
    fileprivate var isLoss: Bool { alert == Alert.modelLost.rawValue }
}
