import Access
import AccessSettings
import Backends
import BackendsSettings
import Configuration
import Gossip
import Logins
import QuotasSettings
import Routing
import Selection

/// Finds rules and folders that go by a name which users can often edit at their provider.
enum EditableNames {
    static func warnings(of configuration: NodeConfiguration) -> [String] {
        configuration.authentication.issuers.filter(\.rules.hasEditableNames).compactMap { issuer in
            var uses: [String] = []
            if rules(of: configuration).contains(where: { dependsOnName($0, issuer.rules) }) { uses.append("rules") }
            if configuration.models.contains(where: hasFoldersByName) { uses.append("batch folders with {username}") }
            guard !uses.isEmpty else { return nil }
            return
                "issuer \(issuer.name): \(uses.joined(separator: " and ")) depend on the claim \(issuer.rules.usernameClaim ?? ""), "
                + "which users can often edit: a name that nobody has used here goes to whoever claims it first. "
                + "Make sure that your provider forbids that, or use subjects and groups"
        }
    }

    /// The roles `operator` and `viewer` are left out: their `users` match only subjects.
    private static func rules(of configuration: NodeConfiguration) -> [AccessRule] {
        let access = configuration.access
        return ([access.federation, access.site, access.roles.user] + configuration.models.map(\.access)).compactMap(\.self)
            + configuration.projects.map(\.members) + configuration.quotas.map(\.who)
    }

    private static func dependsOnName(_ rule: AccessRule, _ claims: ClaimRules) -> Bool {
        // With several domains, the name also decides which one a user has.
        if claims.domains.count > 1, rule.domains.contains(where: claims.domains.contains) { return true }
        return rule.users.contains { entry in claims.domains.contains { entry.lowercased().hasSuffix("@\($0)") } }
    }

    private static func hasFoldersByName(_ model: ModelConfiguration) -> Bool {
        guard case .globusCompute(let globus) = model.backend else { return false }
        return globus.batch?.directories.contains { $0.contains("{username}") } == true
    }
}
