import APITypes
import Base
import Gossip
import Routing
import Selection
import Transport

/// A site's projects and their members. Queried on every request, so each user's membership is cached.
package final class ProjectList: Sendable {
    /// One user's projects.
    package struct Membership: Sendable, Equatable {
        /// In the configuration's order.
        package var names: [String] = []
        /// The default project for requests that name none, if any.
        package var defaultProject: String?

        package init(names: [String] = [], defaultProject: String? = nil) {
            self.names = names
            self.defaultProject = defaultProject
        }
    }

    /// Maximum number of cached users.
    private static let maxCachedUsers = 8192

    private let projects: [Project]
    private let cache = Locked<[String: (user: UserIdentity, membership: Membership)]>([:])

    /// - Returns: nil if there are no projects. Then no request has a project, whatever it names.
    package init?(_ projects: [Project]) {
        if projects.isEmpty { return nil }
        self.projects = projects
    }

    package func membership(of user: UserIdentity) -> Membership {
        if let found = cache.withLock({ $0[user.subject] }), found.user == user { return found.membership }
        let matching = projects.filter { $0.members.refusal(of: user, rule: $0.name, nowSeconds: 0) == nil }
        let membership = Membership(names: matching.map(\.name), defaultProject: matching.first(where: \.isDefault)?.name)
        cache.withLock {
            if $0.count >= Self.maxCachedUsers { $0.removeAll() }
            $0[user.subject] = (user, membership)
        }
        return membership
    }
}

extension NodeAPI {
    /// The request's project: its key's, the one that it names, or its user's default.
    ///
    /// - Throws: 403 if the user is not a member (listing their projects), or if the key is for another project.
    package func project(under terms: borrowing RequestTerms) throws(APIError) -> String? {
        guard let projects = self.projects else { return nil }
        let membership = projects.membership(of: terms.caller.user.identity)
        let keyProject = terms.caller.key?.limits.project
        guard let name = terms.conditions.project ?? keyProject else { return membership.defaultProject }
        try check(name, membership)
        if let keyProject, keyProject != name {
            throw APIError(
                403, type: "permission_error", code: "project_not_allowed", parameter: "OpenAI-Project",
                "this key is restricted to the project \(keyProject)")
        }
        return name
    }

    /// Checks that the caller is a member of the project. Non-members are not told whether it exists.
    package func check(_ name: String, _ membership: ProjectList.Membership) throws(APIError) {
        if membership.names.contains(name) { return }
        // An invalid name is arbitrary text, so do not echo it.
        let subject =
            Project.isName(name) ? "you are not a member of the project \(name)" : "that is not a valid project name"
        throw APIError(
            403, type: "permission_error", code: "project_not_allowed", parameter: "OpenAI-Project",
            "\(subject); \(membership.description(site: meshState.me.site))")
    }

}

extension ProjectList.Membership {
    /// Maximum number of names in an error message.
    private static let maxListedNames = 32

    fileprivate func description(site: String) -> String {
        if names.isEmpty { return "you have no projects: ask the operators of site \(site)" }
        let rest =
            names.count > Self.maxListedNames ? " and \(names.count - Self.maxListedNames) more (GET /v1/projects)" : ""
        return "yours are \(names.prefix(Self.maxListedNames).joined(separator: ", "))\(rest)"
    }
}
