import Base
import Gossip
import Transport

/// How a request was changed for its server.
final class Adaptation {
    /// The parts that have a fallback translation if the server rejects the request.
    var alternatives: LearnedRefusals.Kinds = []
    /// The fallbacks already applied.
    var tried: LearnedRefusals.Kinds = []
    /// Fallbacks that are learned only once the server accepts the request, which proves that they caused the rejection.
    var trial: LearnedRefusals.Kinds = []
}

extension InferenceRequest {
    /// Adapts the request to what the model's server is known to accept.
    @inline(never)
    func adapt(to model: LocalModel) throws(RoutingFailure) {
        attempt.model = model
        if route.isTranslated {
            let root = try parsedBody()
            if !model.acceptsNatively(root, route) { try translate(root, for: model) }
        } else if route == .chat, model.refused.contains(.messageOrder) {
            orderMessages()
        }
    }

    /// Adapts a request that its server has rejected, so that it can be sent again.
    ///
    /// - Returns: false if the error stands.
    /// - Throws: if the model cannot do what the request needs.
    func adapt(after error: ServerError, by model: LocalModel) throws(RoutingFailure) -> Bool {
        guard [400, 422, 500, 501].contains(error.status), !error.isEndpointFault else { return false }
        if translateInstead(for: model) { return true }
        if attempt.adaptation == nil, route == .chat, orderMessages() {
            attempt.adaptation?.trial = .messageOrder
            return true
        }
        guard attempt.form.route == .chat else { return false }
        return try applyFallback(after: error.body, by: model)
    }

    /// Translates a request that the server's native route has not taken. Servers are stricter there than with chat completions.
    ///
    /// - Returns: false if it was not sent to such a route, or cannot be translated.
    func translateInstead(for model: LocalModel) -> Bool {
        // Counting by translation would generate, without a slot.
        guard attempt.form.route.isTranslated, needsSlot else { return false }
        do throws(RoutingFailure) { try translate(try parsedBody(), for: model) } catch { return false }
        return true
    }

    /// Translates the request to chat completions.
    private func translate(_ root: WireValue, for model: LocalModel) throws(RoutingFailure) {
        let adaptation = attempt.adaptation ?? Adaptation()
        var traits = model.traits
        traits.choosesTokenLimit = adaptation.tried.contains(.tokenLimit)
        let translation = try Translation.of(root, route, requestID: requestID, traits)
        adaptation.alternatives = translation.alternatives.subtracting(adaptation.tried)
        try replaceBody(translation.body)
        attempt.adaptation = adaptation
        attempt.form.rewriters = [translation.rewriter] + form.rewriters
        attempt.form.route = .chat
    }

    /// Normalizes the roles and order of chat messages for strict servers.
    ///
    /// - Returns: false if they are already normalized, or the body was already edited to continue a response.
    @discardableResult
    private func orderMessages() -> Bool {
        guard attempt.form.splices.isEmpty, let root = try? parsedBody(), let messages = root["messages"]?.items else {
            return false
        }
        let ordered = ChatNormalizer.strict(messages)
        guard ordered != messages else { return false }
        do throws(RoutingFailure) { try replaceBody(root.with("messages", .list(ordered)).json) } catch { return false }
        if attempt.form.usageSplice != nil, let scan = try? InferenceBody.scan(bodyBytes) {
            attempt.form.usageSplice = Self.usageSplice(scan, bodyBytes)
        }
        attempt.adaptation = Adaptation()
        attempt.adaptation?.tried = .messageOrder
        return true
    }

    private func parsedBody() throws(RoutingFailure) -> WireValue { try Self.parse(receivedBytes) }

    static func parse(_ body: UnsafeRawBufferPointer) throws(RoutingFailure) -> WireValue {
        // The body already passed this node's own size limits.
        var limits = ParseLimits()
        limits.bytes = max(limits.bytes, body.count)
        limits.expandedBytes = max(limits.expandedBytes, body.count)
        do throws(WireError) { return try WireJSON.parse(Array(body), limits: limits) } catch {
            throw RoutingFailure(.unsupported, status: 400, error.message)
        }
    }

    private var hasImages: Bool { bodyBytes.contains(text: "\"image_url\"") }

    /// Applies the fallback for what a server rejected.
    ///
    /// - Returns: false if no fallback matches the error.
    /// - Throws: If the request cannot be adapted.
    private func applyFallback(after refusal: [UInt8], by model: LocalModel) throws(RoutingFailure) -> Bool {
        let alternatives = attempt.adaptation?.alternatives ?? []
        guard !alternatives.isEmpty || hasImages else { return false }
        let text = String(decoding: refusal.prefix(Router.maxErrorBytes), as: UTF8.self).lowercased()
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
        guard let adaptation = attempt.adaptation, alternatives.contains(kind) else {
            throw RoutingFailure(
                .unsupported, status: 400,
                "the model \(model.id) does not accept images: send text, or choose a model that has the capability images")
        }
        adaptation.tried.insert(kind)
        try translate(try parsedBody(), for: model)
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
    private func replaceBody(_ body: [UInt8]) throws(RoutingFailure) {
        let generatedBody = GeneratedBody(body)
        guard let scan = try? InferenceBody.scan(generatedBody.bytes), let model = scan.model else {
            throw RoutingFailure(.unsupported, status: 500, "the request could not be translated")
        }
        attempt.form.generatedBody = generatedBody
        attempt.form.modelRange = model
        attempt.form.splices = []
    }
}
