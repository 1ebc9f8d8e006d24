import Base
import Gossip
import Transport

/// A request as the client sent it, saved while a translated form is sent to the server.
final class OriginalRequest {
    let upstreamForm: InferenceRequest.UpstreamForm
    let usageSplice: BodySplice?
    /// The parts that have a fallback translation if the server rejects the request.
    var alternatives: LearnedRefusals.Kinds = []
    /// The fallbacks already applied.
    var tried: LearnedRefusals.Kinds = []
    /// Fallbacks that are learned only once the server accepts the request, which proves that they caused the rejection.
    var trial: LearnedRefusals.Kinds = []

    init(_ upstreamForm: InferenceRequest.UpstreamForm, _ usageSplice: BodySplice?) {
        self.upstreamForm = upstreamForm
        self.usageSplice = usageSplice
    }
}

extension InferenceRequest {
    /// Translates the request to chat completions, unless the server's native route accepts it as is.
    func translate(for model: LocalModel) throws(RoutingFailure) {
        let original = original ?? OriginalRequest(upstreamForm, usageSplice)
        upstreamForm = original.upstreamForm
        let root = try parsedBody()
        if model.supportsNatively(route), NativeSchema.accepts(root, route) { return }
        var traits = model.traits
        traits.choosesTokenLimit = original.tried.contains(.tokenLimit)
        let translation = try Translation.of(root, route, requestID: requestID, traits)
        original.alternatives = translation.alternatives.subtracting(original.tried)
        self.original = original
        try replaceBody(translation.body)
        upstreamForm.rewriters.insert(translation.rewriter, at: 0)
        upstreamForm.route = .chat
    }

    /// Normalizes the roles and order of chat messages for strict servers.
    ///
    /// - Returns: false if they are already normalized, or the body was already edited to continue a response.
    @discardableResult
    func orderMessages() -> Bool {
        guard upstreamForm.splices.isEmpty, let root = try? parsedBody(), let messages = root["messages"]?.items else {
            return false
        }
        let ordered = ChatNormalizer.strict(messages)
        guard ordered != messages else { return false }
        let original = OriginalRequest(upstreamForm, usageSplice)
        do throws(RoutingFailure) { try replaceBody(root.with("messages", .list(ordered)).json) } catch { return false }
        if usageSplice != nil, let scan = try? InferenceBody.scan(bodyBytes) {
            usageSplice = Self.usageSplice(scan, bodyBytes)
        }
        original.tried = .messageOrder
        self.original = original
        return true
    }

    private func parsedBody() throws(RoutingFailure) -> WireValue {
        // The body already passed this node's own size limits.
        var limits = ParseLimits()
        limits.bytes = max(limits.bytes, bodyBytes.count)
        limits.expandedBytes = max(limits.expandedBytes, bodyBytes.count)
        do throws(WireError) { return try WireJSON.parse(Array(bodyBytes), limits: limits) } catch {
            throw RoutingFailure(.unsupported, status: 400, error.message)
        }
    }

    private var hasImages: Bool { bodyBytes.contains(text: "\"image_url\"") }

    /// Whether a rejection might be fixed by a fallback. Only then is the error body read here.
    fileprivate var mayHaveFallback: Bool {
        guard route == .chat else { return false }
        return original.map { !$0.alternatives.isEmpty } ?? false || hasImages
    }

    /// Applies the fallback for what a server rejected.
    ///
    /// - Returns: false if no fallback matches the error.
    /// - Throws: If the request cannot be adapted.
    fileprivate func applyFallback(after status: Int, _ refusal: [UInt8], by model: LocalModel) throws(RoutingFailure)
        -> Bool
    {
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
                "the model \(model.id) does not accept images: send text, or choose a model that has the capability images")
        }
        original.tried.insert(kind)
        try translate(for: model)
        return true
    }

    /// Error texts with which llama.cpp, vLLM and SGLang report a text-only model.
    private static let imageRefusals = [
        "image input is not supported", "not a multimodal model", "at most 0 image", "does not support image",
        "does not support multimodal", "multimodal inputs are not supported", "images are not supported",
    ]

    /// Error texts with which vLLM, SGLang and TGI report that prompt and response together are too long.
    private static let limitRefusals = ["max_tokens", "max_completion_tokens", "max_new_tokens", "maximum context length"]
}

extension Router {
    /// Counts tokens at a server that has no route for it. That starts a generation, which needs a slot; if none is free, the client gets an
    /// estimate.
    @inline(never)
    func countByGenerating(_ request: InferenceRequest, _ model: LocalModel, fields: (any ResponseSink) -> Void)
        async -> Attempt
    {
        if model.gate.tryEnter(request.priority, rejectWhenFull: false) {
            return await callBackend(model, Slot(of: model.gate), request, fields: fields)
        }
        await request.sink.respond(
            status: 200, contentType: "application/json", body: #"{"input_tokens":\#(request.needs.promptTokens)}"#,
            fields: fields)
        return request.isAbandoned ? .clientGone : .answered
    }

    /// Adapts a request that a local server rejected because of its form, so that it can be retried.
    ///
    /// - Returns: nil if the server's response stands; its body has then not been read.
    @inline(never)
    func applyFallback(
        after status: Int, _ connection: HTTPClientConnection, _ server: InferenceServer, _ request: InferenceRequest,
        fields: (any ResponseSink) -> Void
    ) async -> LocalErrorAction? {
        guard [400, 422, 500, 501].contains(status), server.gateway == nil, let model = request.model else { return nil }
        if request.original == nil, request.route == .chat, request.orderMessages() {
            request.original?.trial = .messageOrder
            await drain(connection)
            return .retry
        }
        guard request.mayHaveFallback else { return nil }
        let contentType = connection.head.first(.contentType).map {
            String(decoding: connection.headBytes[$0], as: UTF8.self)
        }
        let refusal = await drain(connection, limit: Self.maxErrorBytes)
        do throws(RoutingFailure) {
            if try request.applyFallback(after: status, refusal, by: model) { return .retry }
        } catch { return .ended(.failed(error)) }
        if status >= 500 {
            return .ended(
                .failed(
                    RoutingFailure(
                        status: status, contentType: contentType ?? "application/json", body: refusal,
                        retryAfterSeconds: nil, site: me.site)))
        }
        if request.canRetryWithLongerContext, refusal.withUnsafeBytes({ ContextLengthError.matches(status: status, $0) }) {
            let failure = refusal.withUnsafeBytes { ContextLengthError.failure(status: status, $0, site: me.site) }
            return .ended(.failed(failure))
        }
        let action = GatewayErrorAction.respond(status: status, body: String(decoding: refusal, as: UTF8.self))
        return .ended(await action.perform(server, request, site: me.site, fields: fields))
    }
}

/// A request body that this node generated to replace the client's. Its bytes have a stable address, because sends may suspend.
public final class GeneratedBody {
    public let bytes: UnsafeRawBufferPointer

    public init(_ generatedBody: [UInt8]) {
        let copy = UnsafeMutableRawBufferPointer.allocate(byteCount: generatedBody.count, alignment: 1)
        copy.copyBytes(from: generatedBody)
        bytes = UnsafeRawBufferPointer(copy)
    }

    deinit { bytes.deallocate() }
}

extension InferenceRequest {
    /// Replaces the client's body.
    ///
    /// - Parameter body: JSON with a `model`.
    /// - Throws: `.unsupported` if it is not, which is this node's fault.
    func replaceBody(_ body: [UInt8]) throws(RoutingFailure) {
        let generatedBody = GeneratedBody(body)
        guard let scan = try? InferenceBody.scan(generatedBody.bytes), let model = scan.model else {
            throw RoutingFailure(.unsupported, status: 500, "the request could not be translated")
        }
        upstreamForm.generatedBody = generatedBody
        upstreamForm.modelRange = model
        upstreamForm.splices = []
    }
}
