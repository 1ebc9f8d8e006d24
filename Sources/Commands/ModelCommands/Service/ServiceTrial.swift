import Base
import Configuration
import OperatingSystem
import Transport

/// Finds out by requests what a service's list does not show: whether it takes the key, and whether it has a model.
struct ServiceTrial {
    let client: ServiceClient

    /// Makes nothing generate.
    ///
    /// - Returns: false if the service answers alike with and without the key.
    /// - Throws: if it refuses the key, or lacks one.
    func confirmsKey(at url: String) throws(CommandFailure) -> Bool {
        let hasKey = client.access.key != nil
        if hasKey, try client.ask(url + "/models", withKey: false).refusesKey { return true }
        // Some servers close the connection after such a request.
        guard let reply = try? client.ask(url + "/chat/completions", body: .members([:])) else { return !hasKey }
        if reply.refusesKey { throw client.failure(reply) }
        return !hasKey
            || (try? client.ask(url + "/chat/completions", body: .members([:]), withKey: false))?.refusesKey == true
    }

    /// Sends the smallest requests until one is answered.
    ///
    /// - Returns: the base URL that has answered, and the capability that was used.
    func ask(_ model: String, atAnyOf urls: [String]) throws(CommandFailure) -> (url: String, capability: String) {
        let named = WireValue.members(["model": .string(model)])
        let chat = named.with("messages", .list([.members(["role": .string("user"), "content": .string("Hi")])]))
        let questions = [
            (route: "/chat/completions", body: chat.with("max_tokens", .integer(Self.maxTokens)), capability: "chat"),
            (
                route: "/chat/completions", body: chat.with("max_completion_tokens", .integer(Self.maxTokens)),
                capability: "chat"
            ),
            (route: "/embeddings", body: named.with("input", .string("Hi")), capability: "embeddings"),
        ]
        var replies: [ServiceClient.Reply] = []
        for question in questions {
            for url in urls {
                let reply = try client.ask(url + question.route, body: question.body)
                let answer = try? WireJSON.parse(reply.response.body)
                if reply.status == 200, (answer?["choices"] ?? answer?["data"]) != nil { return (url, question.capability) }
                replies.append(reply)
            }
        }
        let advice = "\(Quoting.excerpt(model)) does not answer there: check --model and the address"
        let telling = replies.first { $0.status != 404 } ?? replies.first
        throw telling.map { client.failure($0, otherwise: advice) } ?? CommandFailure(exitCode: 1, message: advice)
    }

    /// Some services accept no lower limit.
    private static let maxTokens: Int64 = 16
}
