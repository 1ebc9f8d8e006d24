import APITypes
import Base
import Gossip
import Routing
import Selection
import Transport

/// Requests for a group of models.
extension NodeAPI {
    /// A member of a group, as one request sees it.
    private struct Member {
        let routes: ModelRoutes
        let needs: RequestNeeds
        let fitness: MemberFitness
        /// Set if it would have to be started.
        var start: StartOutlook?

        /// Whether a prompt that was too long for another member may fit here. An unknown context counts as the longest.
        func mayHaveLongerContext(than other: Member) -> Bool {
            let tried = other.routes.candidates.map { $0.variant.contextTokens.value ?? 0 }.min() ?? 0
            return routes.candidates.contains { $0.maxContextTokens > tried }
        }

        /// False if it would be asked although it seems to lack tools.
        func isSound(hasTools: Bool) -> Bool { !hasTools || needs.capabilities.contains(.tools) }

        func fallback(to later: [Member]) -> GroupFallback {
            var fallback = GroupFallback()
            fallback.hasMember = !later.isEmpty
            fallback.hasRunningMember = later.contains { $0.fitness < .starts }
            fallback.hasLongerContext = later.contains { $0.mayHaveLongerContext(than: self) }
            // A model that can be started is, unless a later one runs.
            let canStart = routes.candidates.contains { $0.variant.start != nil }
            fallback.replacesStart = fitness < .starts && (fallback.hasRunningMember || !canStart)
            fallback.nextStart = later.compactMap(\.start).min { $0.assumedSeconds < $1.assumedSeconds }
            return fallback
        }
    }

    /// Runs a request at the first member that can answer. If that fails before the client has got any text, the next one is tried.
    @inline(never)
    func dispatch(_ parsed: ParsedRequest, to group: ModelGroup, _ call: Call) async throws(APIError) {
        let parsed = try await parsed.filled(with: policy.current.groupDefaults[group.name], call)
        let conversation = await offLoop(.scanning(parsed.bytes(of: call).count)) {
            ConversationKey(parsed.facts.scan, parsed.bytes(of: call), group: group.name, user: call.caller?.name)
        }
        var members = try order(group, for: parsed, conversation, call)
        let patience = Double(parsed.draft.startDeadline - min(call.worker.loop.now, parsed.draft.startDeadline)) * 1e-9
        Self.preferSoonerStart(in: &members, patienceSeconds: patience)
        // A batch sends its line again by itself.
        if call.isBatchLine { members = [members[0]] }
        var failed: InferenceRequest?
        do throws(APIError) {
            while true {
                let member = members.removeFirst()
                let prepared = try request(parsed, at: member.routes, member.needs, for: call)
                prepared.request.isForGroup = true
                prepared.request.fallback = member.fallback(to: members)
                call.retirement = retirement(of: member.routes, for: member.needs)
                conversation.remember(member.routes.id, in: meshState.groupConversations)
                do throws(APIError) { return try await dispatch(prepared, call) } catch {
                    if error.code == RoutingFailure.Kind.contextTooShort.rawValue {
                        members.removeAll { !$0.mayHaveLongerContext(than: member) }
                    }
                    let isOverQuota = error.status == 429 && !call.isRouted
                    guard isOverQuota || prepared.request.didFallBack, !members.isEmpty else { throw error }
                    call.isRouted = false
                    failed = prepared.request
                }
            }
        } catch {
            guard call.sink.isHeadCommitted, let failed else { throw error }
            await failed.endStream(
                status: error.status, code: error.code, message: error.message, retryAfterSeconds: error.retryAfterSeconds)
        }
    }

    /// Moves a member to the front whose start beats that of the first, so that no job is submitted for a member that comes too late.
    private static func preferSoonerStart(in members: inout [Member], patienceSeconds: Double) {
        for index in members.indices.dropFirst() {
            guard let first = members[0].start, members[index].start?.beats(first, patienceSeconds: patienceSeconds) == true
            else { continue }
            members.insert(members.remove(at: index), at: 0)
        }
    }

    /// The members that can answer, the best first. If none can, the first, whose routing then says why.
    private func order(_ group: ModelGroup, for parsed: ParsedRequest, _ conversation: ConversationKey, _ call: Call)
        throws(APIError) -> [Member]
    {
        var needs = parsed.draft.needs
        let eligible =
            parsed.route.makesVectors
            ? ModelGroup(name: group.name, memberNames: [group.memberNames[0]], site: group.site) : group
        let usable = try usableMembers(of: eligible, &needs, call.caller)
        if let member = parsed.facts.scan.endpoint {
            // The tie holds for all members, so that the next one cannot take the task to another site.
            let endpoint = JSONScanner.text(parsed.bytes(of: call), in: member.name)
            let able = usable.filter { $0.candidates.endpointNames.contains(endpoint) }
            if let site = try combined(able, as: group.name).tiedSite(for: needs, meshState) { needs.sites = [site] }
        }
        let tokens = parsed.facts.longestPromptTokens + (parsed.facts.scan.maxTokens ?? 0)
        let earlier =
            parsed.draft.previousModel
            ?? usable.map(\.id).first { conversation.isWith($0, in: meshState.groupConversations) }
        let rated = usable.compactMap { routes -> Member? in
            guard let own = try? self.needs(of: parsed, at: routes, needs, for: call) else { return nil }
            var member = Member(routes: routes, needs: own, fitness: MemberFitness(routes, own, tokens: tokens, meshState))
            if member.fitness == .starts { member.start = meshState.startOutlook(own, routes, now: call.worker.loop.now) }
            return member
        }
        var able = rated.filter { $0.fitness != .cannotAnswer }
        let sound = able.filter { $0.isSound(hasTools: parsed.facts.scan.hasTools) }
        if !sound.isEmpty { able = sound }
        guard !able.isEmpty else {
            return [
                Member(
                    routes: usable[0], needs: try self.needs(of: parsed, at: usable[0], needs, for: call),
                    fitness: .cannotAnswer)
            ]
        }
        let staying = able.filter { $0.routes.id == earlier && $0.fitness == .runs }
        let others = able.filter { $0.routes.id != staying.first?.routes.id }
        // Sorting is stable, so the configured order decides among equals.
        return staying + others.sorted { $0.fitness < $1.fitness }
    }
}

/// Recognizes the turns of one user's conversation with a group, by its first question. Clients change what stands around that text.
struct ConversationKey: Sendable {
    private let hash: UInt64
    /// Whether anything follows the first question.
    private let isContinued: Bool

    init(_ scan: InferenceBody, _ body: UnsafeRawBufferPointer, group: String, user: String?) {
        var hasher = Hasher()
        hasher.combine(group)
        hasher.combine(user)
        if let range = scan.promptCacheKey { hasher.combine(bytes: UnsafeRawBufferPointer(rebasing: body[range])) }
        if let prompt = scan.prompt, prompt.contains(scan.firstTurnEnd) {
            Self.addFirstQuestion(in: body, turns: prompt.lowerBound..<scan.firstTurnEnd, to: &hasher)
            isContinued = body[scan.firstTurnEnd..<prompt.upperBound].contains(UInt8(ascii: "{"))
        } else {
            isContinued = false
        }
        hash = UInt64(truncatingIfNeeded: hasher.finalize())
    }

    /// - Parameter turns: a list up to the end of its first question.
    private static func addFirstQuestion(in body: UnsafeRawBufferPointer, turns: Range<Int>, to hasher: inout Hasher) {
        var last: Range<Int>?
        try? JSONScanner.array(body, in: turns) { (turn, _) throws(JSONSyntaxError) in last = turn }
        guard let question = last.flatMap({ JSONMembers(body, in: $0, ["content"]) }) else { return }
        if question["content"]?.kind == .string, let text = question.json("content") { hasher.combine(bytes: text) }
        question.forEach(in: "content") { part in
            if let text = JSONMembers(body, in: part, ["text"])?.json("text") { hasher.combine(bytes: text) }
        }
    }

    func remember(_ member: String, in table: GroupConversations) { table.served(hash, by: AffinityKey.tag(member)) }

    /// Whether this member had the conversation's last turn at this node.
    func isWith(_ member: String, in table: GroupConversations) -> Bool {
        isContinued && table.member(of: hash) == AffinityKey.tag(member)
    }
}
