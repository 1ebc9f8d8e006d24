import Dispatching
import Gossip
import LocalModels
import Selection
import Transport

/// Where a candidate's requests go.
public enum RouteTarget: Sendable {
    case local(LocalModel)
    /// The mesh port of another node.
    case peer(Upstream)
}

/// All candidates for one model and, at the same indices, their targets. A class, because every request holds it.
public final class ModelRoutes: Sendable {
    /// The model's ID in the catalog. The requested name may be an alias.
    public let id: String
    /// The same as a `Turn.key`.
    let key: UInt64
    public let candidates: [Candidate]
    public let targets: [RouteTarget]
    /// Endpoints that may be used directly while their site's nodes are down.
    public let directs: [DirectRoute]
    /// The longest context of any variant in tokens, or `Int.max` if one is unknown.
    let longestContext: Int
    /// Whether any site has scheduled the model's retirement or has retired it.
    public let isRetiring: Bool
    /// The model of which this is an adapter at every site, if any.
    public let parent: String?
    /// Whether some site starts the model for others, or may start its parent. Its requests are then counted for gossip.
    let isScaled: Bool
    /// The narrowest of its variants.
    let promptCache: PromptCacheScope
    /// What a probe has withdrawn at any site.
    package let withdrawn: Capabilities
    /// Whether every site limits who may use it.
    package let isRestricted: Bool
    let local: LocalModel?
    /// Whether this node has the model, and is drained.
    let isHomeDrained: Bool

    public init(
        id: String, candidates: [Candidate], targets: [RouteTarget], directs: [DirectRoute] = [],
        hasRetiredOffers: Bool = false
    ) {
        self.id = id
        key = Turn.key(id)
        self.candidates = candidates
        self.targets = targets
        self.directs = directs
        withdrawn = Capabilities(candidates.map(\.variant.withdrawnCapabilities))
        isRestricted = candidates.allSatisfy(\.variant.isRestricted)
        longestContext = candidates.lazy.map(\.maxContextTokens).max() ?? 0
        let parent = candidates.first?.variant.parent
        self.parent = candidates.allSatisfy { $0.variant.parent == parent } ? parent : nil
        isScaled = self.parent != nil || candidates.contains { $0.isOwn && $0.variant.start?.sites.isEmpty == false }
        isRetiring = hasRetiredOffers || candidates.contains { $0.variant.retirement != nil }
        promptCache =
            PromptCacheScope.allCases.first { scope in candidates.contains { $0.variant.promptCache == scope } } ?? .all
        isHomeDrained = candidates.contains { $0.isLocal && $0.isDraining }
        local = targets.lazy.compactMap { if case .local(let model) = $0 { model } else { nil } }.first
    }

    /// Whether prompts are hashed and their work is tracked: if more than one server or rank may run a request, or if the only one is busy, so that its
    /// dispatcher must know what it has cached.
    var tracksWork: Bool {
        if candidates.count > 1 { return true }
        guard let model = local else { return false }
        switch model.backend {
        case .pool(let pool): if pool.hasSeveralCaches { return true }
        case .server(let server): if server.hasRanks { return true }
        case .tasks: break
        }
        return model.gate.settings.paces && model.gate.load.isShared
    }

    /// What a prompt would meet at the server that the local model would give it. Nil if there is nothing to compare it with.
    func homeOutlook(for prompt: PromptPrefixes, _ needs: RequestNeeds, _ priority: Priority, now: UInt64) -> Outlook? {
        guard let local, candidates.count > 1 || local.pool != nil else { return nil }
        var request = DispatchRequest(lane: Lane(priority, isHeavy: needs.isHeavy))
        request.prompt = prompt
        request.promptTokens = needs.promptTokens
        if local.pool != nil { request.needs = ServerNeeds(needs, of: local, seconds: 0) }
        return local.gate.outlook(for: request, now: now)
    }

    /// A candidate's load as operators see it. Like other nodes' reports, it includes the requests that bypass the node.
    public func shownLoad(of candidate: Candidate) -> LiveLoad.Sample {
        var sample = candidate.load.sample()
        guard candidate.isLocal, let outside = local?.gate.outsideLoad else { return sample }
        sample.running = max(min(sample.running + outside.running, sample.slots), sample.running)
        sample.waiting += outside.waiting
        return sample
    }
}

extension ModelRoutes {
    /// Whether another candidate may have a longer context. If this one's is unknown, any other may.
    func mayHaveLongerContext(than candidate: Candidate) -> Bool {
        candidates.count > 1
            && (candidate.maxContextTokens == .max || longestContext > candidate.maxContextTokens)
    }

    /// Factors by which the estimate of four bytes per token may be too high: 2 in most languages, 8 in highly repetitive text.
    private static let likelyExcess = 2
    private static let maxExcess = 8

    /// The minimum context length that a candidate needs for a request. It includes the output limit if a candidate that can serve now has that
    /// much room. Otherwise the server decides whether to truncate or reject. If the prompt seems too long everywhere but might still fit, it
    /// goes to the servers with the longest context, which count its tokens.
    ///
    /// - Parameters:
    ///   - prompt: prompt tokens, estimated from its size.
    ///   - output: the output token limit, or 0 if there is none.
    ///   - needs: the request's needs, without a context length.
    public func contextNeeded(prompt: Int, output: Int, for needs: RequestNeeds, _ choice: Choice) -> Int {
        let likely = max(prompt / Self.likelyExcess, 1)
        if candidates.allSatisfy({ likely + output <= $0.maxContextTokens }) { return likely + output }
        let serving = candidates.filter { choice.exclusion(of: $0, for: needs) == nil }
        let longest = (serving.isEmpty ? candidates : serving).map(\.maxContextTokens).max() ?? .max
        if likely + output <= longest { return likely + output }
        // A model that has to be started first may have room for what the running ones would reject.
        let isStartable = candidates.contains { $0.isComing && likely <= $0.maxContextTokens }
        return likely <= longest || isStartable || serving.isEmpty || prompt / Self.maxExcess > longest ? likely : longest
    }

    /// Whether any candidate may have a capability. While some run, one that is down counts only with what it is known to have.
    public func offers(_ capability: Capabilities) -> Bool {
        let isRunning = candidates.contains { $0.state == .running }
        return candidates.contains {
            $0.usableCapabilities.contains(capability)
                && (!isRunning || $0.state == .running || $0.isComing || $0.capabilities?.contains(capability) == true)
        }
    }
}

extension ModelRoutes {
    var runningNodes: [NodeID] { candidates.filter { $0.variant.state == .running }.map(\.node) }
}
