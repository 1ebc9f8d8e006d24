import Base

struct CreatedScope {
    let id: String
    let client: String
    let name: String
    var dependencies: WireValue

    var json: WireValue {
        ["id": .string(id), "client": .string(client), "scope_string": .string(name), "dependent_scopes": dependencies]
    }
}

extension GlobusAuth {
    /// The routes under `/v2/api` by which a client manages its scopes and registers a child client.
    func manage(_ route: GlobusRoute, _ request: GlobusRequest) -> GlobusAnswer {
        guard let client = client(request, [])?.id else { return .oauth(401, "invalid_client") }
        let body = try? WireJSON.parseStrictly(request.body)
        let dependencies = body?["scope"]?["dependent_scopes"] ?? []
        switch route {
        case .createScope:
            guard request.segments[3] == client else { return .oauth(403, "FORBIDDEN") }
            guard let scope = body?["scope"], let suffix = scope["scope_suffix"]?.text, scope["name"] != nil,
                scope["description"] != nil, createdScopes.count < 1000
            else { return .oauth(400, "INVALID_PARAMETERS") }
            let name = "https://auth.globus.org/scopes/\(client)/\(suffix)"
            guard !createdScopes.contains(where: { $0.name == name }) else { return .oauth(409, "CONFLICT") }
            let created = CreatedScope(id: names.uuid(), client: client, name: name, dependencies: dependencies)
            createdScopes.append(created)
            return .ok(["scopes": [created.json]])
        case .updateScope:
            guard let index = createdScopes.firstIndex(where: { $0.id == request.segments[3] && $0.client == client }) else {
                return .oauth(404, "NOT_FOUND")
            }
            createdScopes[index].dependencies = dependencies
            return .ok(["scope": createdScopes[index].json])
        case .createClient:
            guard body?["client"]?["name"] != nil else { return .oauth(400, "INVALID_PARAMETERS") }
            return .ok(["client": ["id": .string(names.uuid()), "parent_client": .string(client)]])
        default:
            return .ok(["scopes": .list(createdScopes.filter { $0.name == request.parameter("scope_strings") }.map(\.json))]
            )
        }
    }
}
