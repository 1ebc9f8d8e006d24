import APITypes
import Base
import Dialects
import Gossip
import LocalModels
import ServerProfiles
import Transport

extension InferenceRequest {
    /// Whether `adapt(to:)` may have something to do.
    @inline(never)
    func mayNeedAdapting(to model: LocalModel) -> Bool {
        route.isTranslated || route == .chat && (hasThoughts || model.refused.changesChats)
    }

    /// Adapts the request to what the model's server is known to accept.
    @inline(never)
    func adapt(to model: LocalModel) async throws(RoutingFailure) {
        // Defaults are fields of chat completions, which a server may ignore on its other routes.
        if route.isTranslated { return try await translate(for: model, unlessNative: filledFields == nil) }
        try await copyThoughts(for: model)
        if model.refused.contains(.messageOrder) { try await orderMessages() }
        try await apply(model.refused.kinds)
    }

    /// Adapts a request that its server has rejected, so that it can be sent again.
    ///
    /// - Returns: false if the error stands.
    /// - Throws: if the model cannot do what the request needs.
    func adapt(after error: ServerError, by model: LocalModel) async throws(RoutingFailure) -> Bool {
        if useResponsesRoute(ifAskedBy: error) { return true }
        guard [400, 422, 500, 501].contains(error.status), !error.isEndpointFault else { return false }
        if await translateInstead(for: model) { return true }
        let isOverflow = error.cause == .promptTooLong
        if !isOverflow, model.mayBeStrict, try await applyEdits(askedBy: error.body) { return true }
        let isOrdered = attempt.adaptation?.tried.contains(.messageOrder) == true
        if !isOrdered, route == .chat, !isOverflow, (try? await orderMessages()) == true {
            attempt.adaptation?.trial.insert(.messageOrder)
            return true
        }
        if try await applyFallback(after: error.body, by: model) { return true }
        return !isOverflow && dropSalt(ifAskedBy: error)
    }

    /// Takes back the translation for a model that has only the Responses route.
    private func useResponsesRoute(ifAskedBy error: ServerError) -> Bool {
        guard route == .responses, attempt.form.route == .chat, let adaptation = attempt.adaptation,
            [400, 404].contains(error.status), !adaptation.tried.contains(.chatRoute),
            Self.words(of: error.body).contains("only supported in v1/responses")
        else { return false }
        adaptation.tried.insert(.chatRoute)
        adaptation.trial = .chatRoute
        let cacheEdits = attempt.form.cacheEdits
        attempt.form = form
        attempt.form.cacheEdits = cacheEdits
        attempt.form.removals = removals
        return true
    }

    /// This is the last resort, because an error may name the salt only by quoting the request.
    private func dropSalt(ifAskedBy error: ServerError) -> Bool {
        guard attempt.form.cacheEdits.salt != nil, attempt.form.cacheFields.salt == nil, error.status < 500,
            Self.words(of: error.body).contains("cache_salt")
        else { return false }
        attempt.form.cacheEdits.salt = nil
        attempt.cacheProtection = .unavailable
        if attempt.adaptation == nil { attempt.adaptation = Adaptation() }
        attempt.adaptation?.trial.insert(.cacheSalt)
        return true
    }

    /// Translates a request that the server's native route has not taken. Servers are stricter there than with chat completions.
    ///
    /// - Returns: false if it was not sent to such a route, or cannot be translated.
    func translateInstead(for model: LocalModel) async -> Bool {
        // Counting by translation would generate, without a slot.
        guard attempt.form.route.isTranslated, needsSlot else { return false }
        guard (try? await translate(for: model)) != nil else { return false }
        return attempt.form.route == .chat
    }

    /// Translates the request to chat completions.
    private func translate(for model: LocalModel, unlessNative: Bool = false) async throws(RoutingFailure) {
        guard let kind = route.translatable else { return }
        let adaptation = attempt.adaptation ?? Adaptation()
        var traits = model.traits
        traits.fallbacks.formUnion(adaptation.tried)
        let (route, requestID) = (route, requestID)
        let received = receivedBytes
        let isFromPeer = inFlight.peer != nil
        let isForGroup = isForGroup
        let hasRemovals = !removals.isEmpty
        let translated = try await withOutline(of: received, known: outlinedBody) {
            (request, memory) throws(RoutingFailure) -> (
                body: ScannedBody, rewriter: any ResponseRewriter, alternatives: Fallbacks
            )? in
            let root = request.value
            let translation: Translation
            do throws(TranslationError) {
                if isFromPeer { try UnsupportedFields.check(request, kind) }
                if route == .responses, traits.fallbacks.contains(.chatRoute) { return nil }
                if unlessNative, model.acceptsNatively(root, route) { return nil }
                let named = isForGroup ? root.with("model", .string(model.id)) : root
                translation = try Translation.of(named, kind, requestID: requestID, traits)
            } catch {
                throw RoutingFailure(error)
            }
            let body =
                if hasRemovals {
                    try ScannedBody(WireJSON.copy(of: translation.chat), memory)
                } else {
                    try ScannedBody(translation, capacity: received.count, memory)
                }
            return (body, translation.rewriter, translation.alternatives)
        }
        guard let translated else { return }
        adaptation.alternatives = translated.alternatives.subtracting(adaptation.tried)
        replaceBody(translated.body)
        attempt.adaptation = adaptation
        attempt.form.rewriters = [translated.rewriter] + form.rewriters
        attempt.form.route = .chat
        try await apply(traits.fallbacks)
    }

    /// Makes the edits that a strict service names in its refusal.
    ///
    /// - Returns: false if it names none that changes the request.
    private func applyEdits(askedBy refusal: [UInt8]) async throws(RoutingFailure) -> Bool {
        let edits = StrictService.edits(askedBy: Self.words(of: refusal)).subtracting(attempt.adaptation?.tried ?? [])
        guard try await apply(edits) else { return false }
        let adaptation = attempt.adaptation ?? Adaptation()
        adaptation.tried.formUnion(edits)
        adaptation.trial.formUnion(edits)
        attempt.adaptation = adaptation
        return true
    }

    /// Makes those of the fallbacks that are edits for a strict service.
    ///
    /// - Returns: whether the request has changed.
    @discardableResult
    private func apply(_ fallbacks: Fallbacks) async throws(RoutingFailure) -> Bool {
        let edits = fallbacks.intersection(StrictService.edits)
        guard !edits.isEmpty, attempt.form.route == .chat, attempt.form.splices.isEmpty else { return false }
        let dropsUsage = edits.contains(.streamOptions) && attempt.form.usageSplice != nil
        if dropsUsage { attempt.form.usageSplice = nil }
        let isRewritten = try await rewriteBody { StrictService.apply(edits, to: $0) }
        return isRewritten || dropsUsage
    }

    /// Normalizes the roles and order of chat messages for strict servers.
    ///
    /// - Returns: false if they are already normalized, or the body was already edited to continue a response.
    @discardableResult
    private func orderMessages() async throws(RoutingFailure) -> Bool {
        guard attempt.form.splices.isEmpty else { return false }
        let hasChanged = try await rewriteBody { root in
            guard let messages = root["messages"]?.items else { return nil }
            let ordered = ChatNormalizer.strict(messages)
            return ordered == messages ? nil : root.with("messages", .list(ordered))
        }
        guard hasChanged else { return false }
        if attempt.adaptation == nil { attempt.adaptation = Adaptation() }
        attempt.adaptation?.tried.insert(.messageOrder)
        return true
    }

    /// Replaces the body that the server gets.
    ///
    /// - Parameter change: returns nil to leave the body as it is.
    /// - Returns: whether it was replaced.
    @discardableResult
    func rewriteBody(_ change: @escaping (WireValue) -> WireValue?) async throws(RoutingFailure) -> Bool {
        let body = try await withOutline(of: bodyBytes) { (request, memory) throws(RoutingFailure) -> ScannedBody? in
            guard let changed = change(request.value) else { return nil }
            return try ScannedBody(WireJSON.copy(of: changed), memory)
        }
        guard let body else { return false }
        replaceBody(body)
        return true
    }

    /// Gives the body the form that its server's profile demands.
    func edit(for model: LocalModel, at server: InferenceServer) async throws(RoutingFailure) {
        guard let rules = server.knowledge.profile?.requestGuard, attempt.form.route.generatesText,
            attempt.form.splices.isEmpty,
            rules.editedFields.contains(where: bodyBytes.contains(text:))
        else { return }
        let abilities = server.knowledge.facts(of: model.upstreamModel)?.abilities ?? Abilities()
        try await rewriteBody { rules.edited($0, abilities: abilities) }
    }

    /// For a model that cannot think, at a server that has not said so beforehand.
    ///
    /// - Returns: false if the body has no effort.
    private func removeEffort() async throws(RoutingFailure) -> Bool {
        guard attempt.form.splices.isEmpty else { return false }
        return try await rewriteBody { root in
            ThinkingWish.effortFields.contains { root[$0] != nil } ? root.without(ThinkingWish.effortFields) : nil
        }
    }

    /// Gives earlier thoughts in a chat the name that this server reads.
    private func copyThoughts(for model: LocalModel) async throws(RoutingFailure) {
        guard hasThoughts, attempt.form.splices.isEmpty, let field = model.variant.requestRules.thoughtField else {
            return
        }
        let (bytes, memory) = (bodyBytes, inFlight.client.memory)
        let body = try await offLoop(.parsing(bytes.count)) { () throws(RoutingFailure) -> ScannedBody? in
            let reservation = try RoutingFailure.ifShort { () throws(MemoryShortage) in try memory.reserve(4 * bytes.count) }
            let copies = Thought.copies(in: bytes, to: field)
            return copies.isEmpty ? nil : try ScannedBody(TextBuffer(bytes, with: copies), reservation)
        }
        if let body { replaceBody(body) }
    }

    /// Works with a JSON body, away from the loop if it is large.
    ///
    /// - Parameters:
    ///   - known: what an earlier scan of these bytes has found.
    ///   - work: may keep no slice. It also gets the memory that is reserved for it, which it may keep for its result.
    func withOutline<Value>(
        of body: UnsafeRawBufferPointer, known: OutlinedBody? = nil,
        _ work: @escaping (JSONSlice, Reservation) throws(RoutingFailure) -> Value
    ) async throws(RoutingFailure) -> Value {
        let memory = inFlight.client.memory
        return try await offLoop(.parsing(body.count)) { () throws(RoutingFailure) in
            let outlined = try RoutingFailure.ifShort { () throws(MemoryShortage) in
                if let known { known } else { try OutlinedBody(body, charging: memory) }
            }
            defer { withExtendedLifetime(outlined) {} }
            guard let outline = outlined.outline else {
                throw RoutingFailure(.unsupported, status: 400, "the body is not a JSON object")
            }
            return try outline.withRoot(of: body) { (root) throws(RoutingFailure) in
                let reservation = try RoutingFailure.ifShort { () throws(MemoryShortage) in
                    try memory.reserve(outlined.workingMemory(for: root))
                }
                do throws(WireError) { try outline.check(.default) } catch {
                    throw RoutingFailure(.unsupported, status: 400, error.message)
                }
                return try work(root, reservation)
            }
        }
    }

    private var hasImages: Bool { bodyBytes.contains(text: "\"image_url\"") }

    /// Applies the fallback for what a server rejected.
    ///
    /// - Returns: false if no fallback matches the error.
    /// - Throws: If the request cannot be adapted.
    func applyFallback(after refusal: [UInt8], by model: LocalModel) async throws(RoutingFailure) -> Bool {
        guard attempt.form.route == .chat else { return false }
        let alternatives = attempt.adaptation?.alternatives ?? []
        let text = Self.words(of: refusal)
        if ErrorWords.all.noThinking.contains(where: text.contains) { return try await removeEffort() }
        let kind: Fallbacks
        if ErrorWords.all.noImages.contains(where: text.contains), hasImages {
            kind = .images
        } else if alternatives.contains(.templateOptions), text.contains("chat_template") {
            kind = .templateOptions
        } else if alternatives.contains(.efforts), text.contains("effort") {
            kind = .efforts
        } else if alternatives.contains(.tokenLimit), Self.isLimitTooLarge(in: text) {
            kind = .tokenLimit
        } else {
            return false
        }
        if kind == .images { model.refused.learn(kind) }
        guard let adaptation = attempt.adaptation, alternatives.contains(kind) else {
            throw RoutingFailure(
                .unsupported, status: 400, ImageRefusal.message(of: model.id, in: route.dialect))
        }
        adaptation.tried.insert(kind)
        adaptation.trial.insert(kind)
        try await translate(for: model)
        if let server = inFlight.server { try await edit(for: model, at: server) }
        return true
    }

    /// How much of an error is searched for its cause. The rest quotes the request.
    private static let maxRefusalBytes = 8192

    private static func words(of refusal: [UInt8]) -> String {
        String(decoding: refusal.prefix(maxRefusalBytes), as: UTF8.self).lowercased()
    }

    /// Whether the server's own limit is below the client's. Only then does the client's hold without being sent.
    private static func isLimitTooLarge(in refusal: String) -> Bool {
        let namesLimit = ["max_tokens", "max_completion_tokens", "max_new_tokens"].contains(where: refusal.contains)
        let saysTooLarge = ["too large", "at most", "less than", "<=", "exceed", "maximum", "valid range"]
            .contains(where: refusal.contains)
        return namesLimit && saysTooLarge || refusal.contains("maximum context length")
    }

    private func replaceBody(_ body: ScannedBody) {
        attempt.form.generatedBody = body.generated
        attempt.form.modelRange = body.model
        attempt.form.cacheFields = body.cacheFields
        attempt.form.splices = []
        attempt.form.removals = body.removals
        if attempt.form.usageSplice != nil { attempt.form.usageSplice = body.usageSplice }
    }
}

/// A chat completions body that this node has written, and where it is edited when it is sent.
private struct ScannedBody {
    let generated: GeneratedBody
    let model: Range<Int>
    let cacheFields: CacheFields
    let usageSplice: BodySplice?
    let removals: [BodySplice]

    init(_ text: consuming TextBuffer, _ reservation: Reservation) throws(RoutingFailure) {
        do throws(MemoryShortage) { generated = try GeneratedBody(text, reservation) } catch { throw RoutingFailure(error) }
        guard let scan = try? InferenceBody.scan(generated.bytes), let model = scan.model else {
            throw Self.failure
        }
        self.model = model
        cacheFields = scan.cacheFields
        usageSplice = InferenceRequest.usageSplice(scan, generated.bytes)
        removals = scan.removals
    }

    /// It needs no scan: the request had one that found nothing to remove, and a translated stream always asks for its usage.
    ///
    /// - Parameter capacity: the expected size.
    init(_ translation: Translation, capacity: Int, _ reservation: Reservation) throws(RoutingFailure) {
        var model: Range<Int>?
        var cacheFields = CacheFields()
        let text = WireJSON.copy(ofObject: translation.chat, capacity: capacity) { name, range in
            if name == "model" { model = range.dropFirst().dropLast() }
            if name == "cache_salt" { cacheFields.salt = range }
            if name == "cache_prompt" { cacheFields.reuse = range }
        }
        guard let model else { throw Self.failure }
        do throws(MemoryShortage) { generated = try GeneratedBody(text, reservation) } catch { throw RoutingFailure(error) }
        self.model = model
        self.cacheFields = cacheFields
        usageSplice = nil
        removals = []
    }

    private static var failure: RoutingFailure {
        RoutingFailure(.unsupported, status: 500, "the request could not be translated")
    }
}

extension RoutingFailure {
    init(_ error: TranslationError) {
        self.init(.unsupported, status: 400, error.message)
        guard let parameter = error.parameter else { return }
        let body = openAIError(
            message: error.message, type: "invalid_request_error", parameter: parameter, code: error.code)
        self.upstreamResponse = (400, "application/json", Array(body.utf8))
    }
}
