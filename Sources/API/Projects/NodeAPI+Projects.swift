import Base
import Gossip
import Routing
import Transport

extension NodeAPI {
    /// What a request belongs to: its key's project, or the one that it names, or its user's default.
    ///
    /// - Throws: 403 with the user's own projects, where it is none of them, and where its key is for another.
    func project(of call: Call) throws(APIError) -> String? {
        guard let projects = facts.projects, let caller = call.caller else { return nil }
        let own = projects.membership(of: caller.user.identity)
        // The SDKs send an empty one where their environment has one.
        let named = call.client.text(.openAIProject).flatMap { $0.isEmpty ? nil : $0 }
        let ofKey = caller.key?.limits.project
        guard let wanted = named ?? ofKey else { return own.usual }
        try check(wanted, own)
        if let ofKey, ofKey != wanted {
            throw APIError(
                403, type: "permission_error", code: "project_not_allowed", parameter: "OpenAI-Project",
                "this key is for the project \(ofKey) alone")
        }
        return wanted
    }

    /// Holds a name to the projects of whoever gives it. Whether there is such a project is not told to those who are not in it.
    func check(_ wanted: String, _ own: ProjectList.Membership) throws(APIError) {
        if own.names.contains(wanted) { return }
        // What is no name is anyone's text: it is not repeated.
        let subject = Project.isName(wanted) ? "you are in no project \(wanted)" : "that is no project's name"
        throw APIError(
            403, type: "permission_error", code: "project_not_allowed", parameter: "OpenAI-Project",
            "\(subject); \(own.words(site: router.me.site))")
    }

    /// `GET /v1/projects`: the caller's own.
    func listProjects(_ call: HTTPCall) async throws(APIError) {
        let own = call.caller.flatMap { facts.projects?.membership(of: $0.user.identity) } ?? ProjectList.Membership()
        await call.json(
            JSONWriter.object { root in
                root.field("object", "list")
                root.key("data")
                root.array { list in
                    for name in own.names {
                        list.object {
                            $0.field("id", name)
                            $0.field("object", "project")
                            $0.field("name", name)
                            $0.field("default", name == own.usual)
                        }
                    }
                }
            })
    }
}

extension ProjectList.Membership {
    /// Names that one message holds.
    private static let told = 32

    fileprivate func words(site: String) -> String {
        if names.isEmpty { return "you are in none: ask the operators of site \(site)" }
        let rest = names.count > Self.told ? " and \(names.count - Self.told) more (GET /v1/projects)" : ""
        return "yours are \(names.prefix(Self.told).joined(separator: ", "))\(rest)"
    }
}
