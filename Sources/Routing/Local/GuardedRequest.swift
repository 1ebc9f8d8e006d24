import APITypes
import Base
import Dialects
import Gossip
import LocalModels
import Selection
import ServerProfiles
import Transport

/// What follows from the checks that a server's profile demands.
enum Preparation {
    case send
    /// The server will shorten the prompt, and is allowed to.
    case sendShortened
    case ended(Attempt)
}

extension InferenceRequest {
    /// Does what the profile of a server demands before a request.
    @inline(never)
    func prepare(for model: LocalModel, at server: InferenceServer, _ state: MeshState, fields: (any ResponseSink) -> Void)
        async -> Preparation
    {
        attempt.requestName = server.knowledge.requestName(of: model.upstreamModel).map(jsonEscaped)
        guard let rules = server.knowledge.profile?.requestGuard else { return .send }
        let guarded = GuardedRequest(request: self, model: model, server: server, rules: rules, site: state.me.site)
        do throws(RoutingFailure) {
            try await guarded.checkLocation()
            try guarded.checkOutputLimit()
            try await edit(for: model, at: server)
            guard try await guarded.wouldBeCut(timeout: state.timeouts.firstByte) else { return .send }
        } catch { return .ended(.failed(error)) }
        let isOwnUser = inFlight.peer.map { $0.siteName == state.me.siteName } ?? true
        // The results of a batch have no headers that could report it.
        if model.variant.shortensPrompts, isOwnUser, priority != .batch { return .sendShortened }
        return .ended(await guarded.refuseAsTooLong(fields: fields))
    }
}

/// Makes a request's labels and limits hold at a server that would silently ignore them.
private struct GuardedRequest {
    let request: InferenceRequest
    let model: LocalModel
    let server: InferenceServer
    let rules: any RequestGuard
    let site: String

    private static let locationTimeoutNanoseconds: UInt64 = 10_000_000_000
    /// Tokens that a chat template may add to the text of a request.
    private static let templateTokens = 256

    /// An entry may declare a longer context than its server has.
    private var contextTokens: Int? {
        let own = server.knowledge.facts(of: model.upstreamModel)?.contextTokens
        return [own, model.variant.contextTokens.value].compactMap(\.self).min()
    }

    private var unconfirmedLength: RoutingFailure {
        let message = "the server of \(model.id) at site \(site) did not confirm that it would read the whole text"
        return RoutingFailure(.unreachable, status: 502, message)
    }

    private func connection(timeout: UInt64) -> ServerConnection {
        let left = request.deadline - min(request.loop.now, request.deadline)
        return ServerConnection(to: server, on: request.worker, timeout: min(timeout, left))
    }

    /// Keeps data that may not leave the site from a remote model. It asks now, because a model can be replaced between two polls.
    func checkLocation() async throws(RoutingFailure) {
        guard !request.needs.data.mayBePassedOn else { return }
        let connection = connection(timeout: Self.locationTimeoutNanoseconds)
        switch model.variant.path == .peer ? .remote : try? await rules.location(of: model.upstreamModel, at: connection) {
        case .atServer: return
        case .unknown, nil:
            let message = "the server of \(model.id) at site \(site) did not confirm that your data would stay there"
            throw RoutingFailure(.unreachable, status: 502, message)
        case .remote:
            let message =
                "your data may not go to \(model.id): its server at site \(site) passes requests on to another host"
            throw RoutingFailure(.dataPolicy, status: 403, message)
        }
    }

    /// A message with a limit of 0 has been translated to ask for one token.
    func checkOutputLimit() throws(RoutingFailure) {
        guard request.route.generatesText, request.route != .messages, let limit = request.outputLimit,
            (0..<rules.minOutputTokens).contains(limit)
        else { return }
        throw RoutingFailure(
            .unsupported, status: 400,
            "this model's server cannot stop at \(limit) output tokens: ask for at least \(rules.minOutputTokens)")
    }

    /// Whether the server would shorten the prompt.
    ///
    /// - Throws: if the server does not answer the check, or refuses it in unknown words.
    func wouldBeCut(timeout: UInt64) async throws(RoutingFailure) -> Bool {
        let route = request.attempt.form.route
        // A token has at least one byte.
        guard !route.isForm, request.bodyBytes.count + Self.templateTokens > contextTokens ?? 0 else {
            return false
        }
        let check: (request: ServerRequest, memory: Reservation)? = try await request.withOutline(of: request.bodyBytes) {
            root, memory in
            guard root["truncate_prompt_tokens"] == nil else { return nil }
            return rules.lengthCheck(of: root.value, path: route.path.description, model: model.upstreamModel).map {
                ($0, memory)
            }
        }
        guard var check else { return false }
        defer { withExtendedLifetime(check.memory) {} }
        if !rules.requiresLengthCheck { check.request.maxResponseBytes = RelayLimits.maxErrorBytes }
        let response: BufferedHTTPResponse
        do {
            response = try await connection(timeout: timeout).send(check.request)
        } catch {
            // No refusal is that long.
            if error.code == .limitExceeded, !rules.requiresLengthCheck { return false }
            throw unconfirmedLength
        }
        let length = await offLoop(.scanning(response.body.count)) { [rules] in rules.promptLength(by: response) }
        switch length {
        case .tokens(let count): return count > contextTokens ?? .max
        case .unanswered: throw unconfirmedLength
        case .fits: return false
        case .tooLong: return true
        case .unknown:
            throw RoutingFailure(ServerError(status: response.status, body: response.body), .badRequest, site: site)
        }
    }

    func refuseAsTooLong(fields: (any ResponseSink) -> Void) async -> Attempt {
        let length = contextTokens.map { ", \($0) tokens" } ?? ""
        let text = Dialect.openAI.error(
            status: 400, type: "invalid_request_error", code: RoutingFailure.Kind.contextTooShort.rawValue, parameter: nil,
            message: "the prompt is longer than the maximum context length of \(model.id)\(length): shorten it")
        return await request.refuse(with: ServerError(status: 400, body: Array(text.utf8)), site: site, fields: fields)
    }
}
