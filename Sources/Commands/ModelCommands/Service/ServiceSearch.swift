import Base
import Configuration
import NodeFolder
import OperatingSystem
import ServerProfiles
import Transport

/// One list of models at an address. A FIRST gateway of version 1 has one for each cluster and framework.
struct FoundService {
    enum Kind {
        /// Without a survey, it has no list.
        case server(ServerSurvey?)
        case gateway(FirstGateway.Version)
    }

    let url: String
    let kind: Kind
    let models: [ListedModel]

    /// The URL under which a node keeps its list.
    var listURL: String {
        if case .gateway(let version) = kind { FirstGateway(path: url, version: version).basePath } else { url }
    }

    var title: String {
        switch kind {
        case .server(let survey): survey?.kind ?? "a service with OpenAI's API"
        case .gateway(.one): "a FIRST gateway of version 1"
        case .gateway(.two): "a FIRST gateway of version 2"
        }
    }

    func lists(_ name: String) -> Bool { models.contains { $0.names.contains(name) } }
}

/// Finds out what is at an address.
struct ServiceSearch {
    private static let firstPath = "/resource_server"
    private static let maxGatewayLists = 32

    private let address: ServiceAddress
    private let client: ServiceClient
    /// The replies so far, by their order.
    private var replies: [ServiceClient.Reply] = []

    init(_ address: ServiceAddress, _ client: ServiceClient) {
        self.address = address
        self.client = client
    }

    /// Empty if nothing there lists models.
    mutating func run() throws(CommandFailure) -> [FoundService] {
        let named = try namedGateway()
        if !named.isEmpty { return named }
        for url in address.baseURLs {
            let list = try get(url + "/models")
            if list.status == 200, let server = server(at: url, list: list) { return [server] }
        }
        let root = address.url.withoutRoute
        let isOrigin = address.parts.path.withoutRoute.isEmpty
        for url in isOrigin ? [root, root + "/api"] : [root] {
            let found = try secondVersion(at: url, deployment: nil)
            if !found.isEmpty { return found }
        }
        let clusters = try firstVersion(at: isOrigin ? root + Self.firstPath : root)
        // Some kinds of servers name their model on another route.
        guard clusters.isEmpty, let list = replies.first(where: { $0.url == root + "/v1/models" }), list.status == 404 else {
            return clusters
        }
        return [server(at: root + "/v1", list: list)].compactMap(\.self)
    }

    /// Why nothing was found, by the reply that says most.
    var failure: CommandFailure {
        let advice =
            "found no list of models: give the URL that precedes /chat/completions, and --model NAME if the service has no list"
        let telling =
            replies.first(where: \.refusesKey) ?? replies.first { ![200, 404].contains($0.status) } ?? replies.first
        return telling.map { client.failure($0, otherwise: advice) } ?? CommandFailure(exitCode: 1, message: advice)
    }

    private mutating func get(_ url: String) throws(CommandFailure) -> ServiceClient.Reply {
        if let known = replies.first(where: { $0.url == url }) { return known }
        let reply = try client.ask(url)
        replies.append(reply)
        return reply
    }

    private func server(at url: String, list: ServiceClient.Reply) -> FoundService? {
        client.survey(url, list: list).map { FoundService(url: url, kind: .server($0), models: $0.models) }
    }

    /// The gateway, if the address is one that FIRST gives to OpenAI's clients.
    private mutating func namedGateway() throws(CommandFailure) -> [FoundService] {
        let url = address.url.withoutRoute
        if url.hasSuffix("/federated"), !address.parts.path.withoutRoute.isEmpty {
            return try secondVersion(at: String(url.dropLast("/federated".count)), deployment: nil)
        }
        let segments = address.parts.path.withoutRoute.split(separator: "/").map(String.init)
        func root(before index: Int) -> String { ([address.parts.origin] + segments[..<index]).joined(separator: "/") }
        if segments.dropLast().last == "deployments", let slug = segments.last, slug.contains("~") {
            return try secondVersion(at: root(before: segments.count - 2), deployment: slug.replacing("~", with: "/"))
        }
        guard let index = segments.firstIndex(where: { "/\($0)" == Self.firstPath }) else { return [] }
        let place = root(before: segments.count) + "/"
        return try firstVersion(at: root(before: index + 1)).filter { "\($0.listURL)/".hasPrefix(place) }
    }

    private mutating func secondVersion(at url: String, deployment: String?) throws(CommandFailure) -> [FoundService] {
        let gateway = FirstGateway(path: url, version: .two(deployment: deployment))
        guard let cards = ModelCard.list(in: try get(gateway.accountCheckPath).buffered) else { return [] }
        return [FoundService(url: url, kind: .gateway(gateway.version), models: cards.map { ListedModel(id: $0.id) })]
    }

    private mutating func firstVersion(at url: String) throws(CommandFailure) -> [FoundService] {
        let body = try get(url + "/list-endpoints").response.body
        var found: [FoundService] = []
        for cluster in (try? WireJSON.parse(body))?["clusters"]?.pairs ?? [] {
            for framework in cluster.value["frameworks"]?.pairs ?? [] {
                let models = (framework.value["models"]?.items ?? []).compactMap(\.text).map { ListedModel(id: $0) }
                let place = FirstGateway.Cluster(name: cluster.name, framework: framework.name)
                found.append(FoundService(url: url, kind: .gateway(.one(place)), models: models))
            }
        }
        return Array(found.prefix(Self.maxGatewayLists))
    }
}
