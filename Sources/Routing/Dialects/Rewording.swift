import Base
import CLinux
import Gossip
import Transport

/// A request as its client has worded it, kept while its server is asked in other words.
final class OriginalWording {
    let wording: InferenceRequest.Wording
    let usageSplice: BodySplice?
    /// What could be said otherwise, should the server refuse it.
    var alternatives: LearnedRefusals.Kinds = []
    /// What was said otherwise already.
    var tried: LearnedRefusals.Kinds = []
    /// Learned once the server answers: only then was that the reason for its refusal.
    var trial: LearnedRefusals.Kinds = []

    init(_ wording: InferenceRequest.Wording, _ usageSplice: BodySplice?) {
        self.wording = wording
        self.usageSplice = usageSplice
    }
}

extension InferenceRequest {
    /// Puts it into words that the server of a model takes, until `restoreWording`.
    @inline(never)
    func adapt(to model: LocalModel) throws(RoutingFailure) {
        self.model = model
        if route.isTranslated {
            try translate(for: model)
        } else if route == .chat, model.refused.contains(.messageOrder) {
            orderMessages()
        }
    }

    @inline(never)
    func restoreWording() {
        model = nil
        guard let original else { return }
        wording = original.wording
        usageSplice = original.usageSplice
        self.original = nil
    }

    /// Puts it into chat completions, unless the server's own route takes it as it is.
    private func translate(for model: LocalModel) throws(RoutingFailure) {
        let original = original ?? OriginalWording(wording, usageSplice)
        wording = original.wording
        let root = try parsedBody()
        if model.speaks(route), NativeSchema.takes(root, route) { return }
        var traits = model.traits
        traits.choosesTokenLimit = original.tried.contains(.tokenLimit)
        let translation = try Translation.of(root, route, requestID: requestID, traits)
        original.alternatives = translation.alternatives.subtracting(original.tried)
        self.original = original
        try replaceBody(translation.body)
        wording.rewriters.insert(translation.rewriter, at: 0)
        wording.route = .chat
    }

    /// Gives the messages of a chat roles and an order that strict servers take.
    ///
    /// - Returns: false: they have them, or the chat continues an answer, for which it was changed already.
    @discardableResult
    fileprivate func orderMessages() -> Bool {
        guard wording.splices.isEmpty, let root = try? parsedBody(), let messages = root["messages"]?.items else {
            return false
        }
        let ordered = ChatOrder.strict(messages)
        guard ordered != messages else { return false }
        let original = OriginalWording(wording, usageSplice)
        do throws(RoutingFailure) { try replaceBody(root.with("messages", .list(ordered)).json) } catch { return false }
        if usageSplice != nil, let scan = try? InferenceBody.scan(bodyBytes) {
            usageSplice = Self.usageSplice(scan, bodyBytes)
        }
        original.tried = .messageOrder
        self.original = original
        return true
    }

    private func parsedBody() throws(RoutingFailure) -> WireValue {
        // It was taken with the limits of this node's own.
        var limits = ParseLimits()
        limits.bytes = max(limits.bytes, bodyBytes.count)
        limits.expandedBytes = max(limits.expandedBytes, bodyBytes.count)
        do throws(WireError) { return try WireJSON.parse(Array(bodyBytes), limits: limits) } catch {
            throw RoutingFailure(.unsupported, status: 400, error.message)
        }
    }

    private var hasImages: Bool {
        let mark: StaticString = "\"image_url\""
        return memmem(bodyBytes.baseAddress, bodyBytes.count, mark.utf8Start, mark.utf8CodeUnitCount) != nil
    }

    /// Whether a refusal may be for words that could be others: only then it is read here.
    fileprivate var mayBeReworded: Bool {
        guard route == .chat else { return false }
        return original.map { !$0.alternatives.isEmpty } ?? false || hasImages
    }

    /// Changes what a server has refused.
    ///
    /// - Returns: false: it would be asked the same.
    /// - Throws: no other words would do.
    fileprivate func reword(after status: Int, _ refusal: [UInt8], by model: LocalModel) throws(RoutingFailure) -> Bool {
        let text = String(decoding: refusal, as: UTF8.self).lowercased()
        let alternatives = original?.alternatives ?? []
        let kind: LearnedRefusals.Kinds
        if hasImages, Self.imageRefusals.contains(where: text.contains) {
            kind = .images
        } else if alternatives.contains(.highEfforts), text.contains("effort") {
            kind = .highEfforts
        } else if alternatives.contains(.tokenLimit), Self.limitRefusals.contains(where: text.contains) {
            kind = .tokenLimit
        } else {
            return false
        }
        model.refused.learn(kind)
        guard let original, alternatives.contains(kind) else {
            throw RoutingFailure(
                .unsupported, status: 400,
                "the model \(model.id) takes no images: send text, or choose a model that has the capability images")
        }
        original.tried.insert(kind)
        try translate(for: model)
        return true
    }

    /// How llama.cpp, vLLM and SGLang say that a model takes text alone.
    private static let imageRefusals = [
        "image input is not supported", "not a multimodal model", "at most 0 image", "does not support image",
        "does not support multimodal", "multimodal inputs are not supported", "images are not supported",
    ]

    /// How vLLM, SGLang and TGI say that prompt and answer together are too long.
    private static let limitRefusals = ["max_tokens", "max_completion_tokens", "max_new_tokens", "maximum context length"]
}

extension Router {
    /// Has a server of this node's own asked once more, in other words, where it has refused a request for its words.
    ///
    /// - Returns: nil: its answer stands, and was not read.
    @inline(never)
    func reword(
        after status: Int, _ connection: HTTPClientConnection, _ server: InferenceServer, _ request: InferenceRequest,
        fields: (any ResponseSink) -> Void
    ) async -> OwnAnswer? {
        guard [400, 422, 500, 501].contains(status), server.gateway == nil, let model = request.model else { return nil }
        if request.original == nil, request.route == .chat, request.orderMessages() {
            request.original?.trial = .messageOrder
            await discard(connection)
            return .again
        }
        guard request.mayBeReworded else { return nil }
        let contentType = connection.head.first(.contentType).map {
            String(decoding: connection.headBytes[$0], as: UTF8.self)
        }
        let refusal = await readError(connection)
        do throws(RoutingFailure) {
            if try request.reword(after: status, refusal, by: model) { return .again }
        } catch { return .settled(.failed(error)) }
        if status >= 500 {
            return .settled(
                .failed(
                    RoutingFailure(
                        status: status, contentType: contentType ?? "application/json", body: refusal,
                        retryAfterSeconds: nil, site: me.site)))
        }
        if request.mayGoLonger, refusal.withUnsafeBytes({ ContextRefusal.isOne(status: status, $0) }) {
            let failure = refusal.withUnsafeBytes { ContextRefusal.failure(status: status, $0, site: me.site) }
            return .settled(.failed(failure))
        }
        let answer = FirstVerdict.answer(status: status, body: String(decoding: refusal, as: UTF8.self))
        return .settled(await answer.carryOut(server, request, site: me.site, fields: fields))
    }
}
