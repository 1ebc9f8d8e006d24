import Transport

@testable import ServerProfiles

/// A stand-in for a server, with what a node has learned of it.
final class ScriptedServer: ServerClient {
    /// The bodies of its successes, by path. Other paths get the answer of `otherwise`.
    var pages: [String: String]
    var otherwise: (ServerRequest) -> (status: Int, body: String) = { _ in (404, "{}") }
    private(set) var paths: [String] = []
    private(set) var messages: [String] = []
    let knowledge = ServerKnowledge()
    private let history = PollHistory()

    init(_ pages: [String: String] = [:]) { self.pages = pages }

    /// A server that lists the model `m`.
    convenience init(owner: String, _ pages: [String: String] = [:]) {
        self.init(pages)
        self.pages["/v1/models"] = #"{"data":[{"id":"m","owned_by":"\#(owner)"}]}"#
    }

    func send(_ request: ServerRequest) -> BufferedHTTPResponse {
        paths.append(request.path)
        let answer = pages[request.path].map { (status: 200, body: $0) } ?? otherwise(request)
        return BufferedHTTPResponse(status: answer.status, body: Array(answer.body.utf8))
    }

    func log(_ message: String) { messages.append(message) }

    func poll(for model: String = "m") async -> ServerReading {
        await ServerPoll(self, knowledge: knowledge, history: history, wanted: [model]).run()
    }

    func observe(_ model: String = "m") async -> Observation { await poll(for: model).observation(of: model) }
}
