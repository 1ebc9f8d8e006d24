import API
import APITypes
import Base
import ClientSetup
import Configuration
import Gossip
import NodeCore
import OperatingSystem
import Routing
import Selection
import Transport

extension UserPageCapability {
    func registerSetup(in registry: inout Registry) {
        registry.route(
            "pageSetup", .get, "/page/setup", role: .user, handler: showSetup,
            .init(
                .page, "Get each client's settings for a model",
                text: "The settings are those of `meshnode setup --print`. `keyPlaceholder` stands where the key goes.",
                query: [
                    .init(name: "model", text: "the model", isRequired: true),
                    .init(name: "shell", text: "default `posix`", schema: .enumeration(SetupGuide.Shell.self)),
                    .init(name: "address", text: "the node's address as the user reaches it; default `advertise.api`"),
                    .init(
                        name: "ability", text: "the capability to show, one of the response's `abilities`; default the first"
                    ),
                    .init(name: "dataClass", text: "a data label for every request"),
                    .init(name: "project", text: "the project of every request"),
                ],
                response: .of(SetupResponse.self)))
    }

    private static let maxHeaderBytes = 256

    private static func headers(_ call: HTTPCall) throws(APIError) -> [(name: String, value: String)] {
        var headers: [(name: String, value: String)] = []
        for (parameter, name) in [("dataClass", "Mesh-Data-Class"), ("project", "OpenAI-Project")] {
            guard let value = call.exchange.query(parameter) else { continue }
            guard value.isLine(maximumBytes: maxHeaderBytes) else {
                throw .invalidParameter(parameter, "\(parameter) takes a name of 1 to \(maxHeaderBytes) bytes")
            }
            headers.append((name, value))
        }
        return headers
    }

    private func offer(_ routes: ModelRoutes, _ needs: RequestNeeds) -> ListedOffer {
        let usable = routes.candidates.filter { meshState.choice.permits($0, for: needs) }
        return ListedOffer(
            id: routes.id, contextTokens: usable.contextTokens, capabilities: usable.capabilityNames,
            sites: usable.map(\.node.siteName), paths: usable.compactMap(\.variant.path))
    }

    private func showSetup(_ call: HTTPCall) async throws(APIError) {
        try api.requireUserPage()
        guard let name = call.exchange.query("model"), !name.isEmpty else {
            throw .invalidParameter("model", "model takes the id of a model, as /v1/models lists it")
        }
        guard let shell = SetupGuide.Shell(rawValue: call.exchange.query("shell") ?? "posix") else {
            throw .invalidParameter("shell", "shell takes posix or powershell")
        }
        let address = call.exchange.query("address") ?? api.url
        guard WebAddress(address) != nil, !address.hasSuffix("/") else {
            throw .invalidParameter(
                "address", "address takes a URL such as https://inference.example.org, without a final slash")
        }
        let (routes, needs) = try api.usableModel(name, for: call)
        let usable = routes.candidates.filter { meshState.choice.permits($0, for: needs) }
        let requests = FirstRequest.all(for: usable.capabilityNames, endpoints: usable.endpointNames)
        let request = requests.first { $0.ability == call.exchange.query("ability") } ?? requests[0]
        let chat = offer(routes, needs)
        let embeddingModel = api.listedModels(needs, call.caller).map { offer($0, needs) }.first { $0.embeds(beside: chat) }
        let guides = SetupGuide.all(
            node: address, model: routes.id, contextTokens: usable.contextTokens, capabilities: usable.capabilityNames,
            request: request, embeddingModel: embeddingModel,
            root: address.hasPrefix("https:") ? api.root(for: WebAddress(address)?.host) : nil,
            headers: try Self.headers(call), shell: shell)
        await call.respond(SetupResponse(abilities: requests.map(\.ability), clients: guides))
    }
}

private struct SetupResponse: Codable {
    var keyPlaceholder = SetupGuide.keyPlaceholder
    var abilities: [String]
    var clients: [SetupGuide]
}
