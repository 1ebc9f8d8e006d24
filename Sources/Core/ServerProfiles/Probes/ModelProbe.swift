import Gossip
import Selection
import Transport

/// Asks one model at one server the fixed questions, one after another. A sound server gets five.
package struct ModelProbe {
    /// Why a probe has no results.
    package enum Failure: String, Error, Sendable {
        case interrupted = "users needed its server, or the model was unloaded"
        case unanswered = "its server was busy, or did not answer"
        case unreadable = "its server did not return a chat completion"
    }

    /// These say nothing about the model.
    static let busyStatuses = [408, 429, 502, 503, 504]
    private static let maxResponseBytes = 64 << 10

    private let model: String
    private let server: any ServerClient
    private let path: String
    private let lacksToolParser: Bool
    /// What the site offers with the model. Nothing else is looked at.
    private let offered: Capabilities
    private let awaitRoom: () async -> Bool
    private var answers: [ProbeQuestion: [ProbeQuestion.Topic: ProbeAnswer]] = [:]
    private var mayThink = true
    private var results = ProbeResults()

    /// - Parameters:
    ///   - declared: the capabilities in the model's entry, if it has any.
    ///   - awaitRoom: returns once a question would be in no user's way; false if the probe is to end.
    package init(
        of model: String, _ observed: Observation, declared: Capabilities?, at server: any ServerClient, _ rules: ProbeRules,
        awaitRoom: @escaping () async -> Bool
    ) {
        self.model = model
        self.server = server
        self.awaitRoom = awaitRoom
        path = "/v1/chat/completions" + (observed.loadsOnRequest ? rules.queryAgainstLoading : "")
        let lacksTools = observed.abilities.lacks.contains(.tools)
        lacksToolParser = lacksTools && rules.needsToolParser
        offered = declared ?? (lacksTools && !lacksToolParser ? .structuredOutput : [.tools, .structuredOutput])
    }

    package mutating func run() async throws(Failure) -> ProbeResults {
        let first = try await ask(.capital)
        guard first.isCompletion else { throw .unreadable }
        try await check(.cleanEnd, by: .capital, \.cleanEnd)
        try await check(.reasoning, by: .capital, \.reasoning)
        mayThink = first.reasoning != .unknown
        _ = try await ask(.turns)
        if offered.contains(.tools) { try await checkTools() }
        if offered.contains(.structuredOutput) { try await check(.schema, by: .schema, \.schema) }
        // A server that answers everything with nonsense proves nothing by doing so for a schema or a tool.
        let makesSense =
            first.mentions(ProbeQuestion.topics[0].capital) || results.passed.contains(.toolCall)
            || results.faults.contains(.callAsText)
        if !makesSense { results.faults.removeAll { $0 == .schemaIgnored || $0 == .callLost } }
        return results
    }

    private mutating func checkTools() async throws(Failure) {
        guard !lacksToolParser else { return results.faults.append(.noToolParser) }
        try await check(.toolCall, by: .toolCall, \.toolCall)
        if try await ask(.toolCall).isCompletion { try await check(.toolResult, by: .toolResult, \.toolResult) }
    }

    /// Asks about further topics for as long as the answers show one and the same fault.
    private mutating func check(
        _ check: ProbeCheck, by question: ProbeQuestion, _ evidence: (ProbeAnswer) -> ProbeAnswer.Evidence
    ) async throws(Failure) {
        var found: ProbeFault?
        for topic in ProbeQuestion.topics {
            switch evidence(try await ask(question, on: topic)) {
            case .passed: return results.passed.append(check)
            case .failed(let fault) where fault == found ?? fault: found = fault
            case .failed, .unknown: return
            }
        }
        if let found { results.faults.append(found) }
    }

    /// Sends each question only once.
    private mutating func ask(_ question: ProbeQuestion, on topic: ProbeQuestion.Topic = ProbeQuestion.topics[0])
        async throws(Failure) -> ProbeAnswer
    {
        if let known = answers[question]?[topic] { return known }
        guard await awaitRoom() else { throw .interrupted }
        var request = ServerRequest(path, body: question.body(on: topic, model: model, mayThink: mayThink))
        request.maxResponseBytes = Self.maxResponseBytes
        let response: BufferedHTTPResponse
        do throws(TransportError) { response = try await server.send(request) } catch {
            throw error.code == .limitExceeded ? .unreadable : .unanswered
        }
        guard !Self.busyStatuses.contains(response.status) else { throw .unanswered }
        let answer = ProbeAnswer(response)
        answers[question, default: [:]][topic] = answer
        if topic == ProbeQuestion.topics[0], answer.isCompletion, let conversation = question.conversation {
            results.promptTokens[conversation.rawValue] = answer.promptTokens
        }
        return answer
    }
}
