import Base
import CLinux
import Gossip
import LocalModels
import Scaling
import Selection

/// Connects requests and gossip to the federation's plan for servers.
public final class DemandTracker: Sendable {
    private let state: MeshState
    private let board = DemandBoard()

    init(_ state: MeshState) { self.state = state }

    /// The demand as of the last sample, the largest first.
    package var demands: [ModelDemand] { board.demands }

    private static var wallClock: Double { Double(mesh_realtime_ns()) * 1e-9 }

    // MARK: Counting requests

    /// Counts a request of this node's user.
    @inline(never)
    func begin(_ request: InferenceRequest, _ routes: ModelRoutes) -> DemandBoard.Ticket? {
        guard request.needsSlot, routes.parent.map({ state.view.routes[$0]?.isScaled == true }) ?? true else { return nil }
        let needs = request.needs
        var (eligible, unfunded, hash): (UInt64, UInt64, UInt64) = (0, 0, 0)
        for (index, candidate) in routes.candidates.enumerated() where candidate.isOwn && mayEverServe(candidate, needs) {
            let isUnfunded = candidate.isRemote && candidate.variant.start?.excludes(needs.user?.identity) == true
            let (bit, tag) = (UInt64(1) << UInt64(index), AffinityKey.mix(UInt64(candidate.tag) << 1 | (isUnfunded ? 1 : 0)))
            if candidate.isLocal, needs.policy == .home {
                (eligible, unfunded, hash) = (bit, 0, tag)
                break
            }
            (eligible, unfunded, hash) = (eligible | bit, isUnfunded ? unfunded | bit : unfunded, hash &+ tag)
        }
        guard eligible != 0 else { return nil }
        let key = DemandBoard.Key(model: routes.parent ?? routes.id, sites: hash)
        return board.begin(key, backlog: request.backlog, now: Self.wallClock) {
            func sites(_ mask: UInt64) -> [String] {
                Set(routes.candidates.enumerated().filter { mask >> UInt64($0.offset) & 1 == 1 }.map(\.element.node.site))
                    .sorted()
            }
            var demand = ModelDemand(id: key.model, sites: sites(eligible))
            demand.unfunded = sites(unfunded)
            return demand
        }
    }

    /// Whether a candidate may serve a request once it and its node are up.
    private func mayEverServe(_ candidate: Candidate, _ needs: RequestNeeds) -> Bool {
        needs.sites?.contains(candidate.node.site) ?? true && state.choice.block(on: candidate, for: needs) == nil
            && state.choice.policyExclusion(of: candidate, for: needs) == nil
            && state.choice.mismatch(of: candidate, with: needs) == nil
    }

    /// Counts a request from a node whose demand is not in the view, such as one of a linked federation. Nobody knows where else it may run.
    @inline(never)
    func begin(_ request: InferenceRequest, at model: LocalModel, from peer: NodeID) -> DemandBoard.Ticket? {
        guard request.needsSlot, request.priority == .interactive, model.served.variant.start?.sites.isEmpty == false,
            state.view.mesh[peer]?.identity == nil
        else { return nil }
        let isOwn = peer.siteName == state.me.siteName
        let isFunded = isOwn || model.pool?.refusal(of: request.inFlight.user?.identity, from: peer.siteName) == nil
        let key = DemandBoard.Key(model: model.id, sites: isOwn ? 1 : isFunded ? 2 : 3)
        return board.begin(key, backlog: nil, now: Self.wallClock) {
            var demand = ModelDemand(id: model.id, sites: [state.me.site])
            (demand.isForGuests, demand.unfunded) = (!isOwn, isFunded ? [] : [state.me.site])
            return demand
        }
    }

    @inline(never)
    func end(_ ticket: DemandBoard.Ticket, wasRefused: Bool) {
        board.end(ticket, wasRefused: wasRefused, now: Self.wallClock)
    }

    /// Call this about once a second.
    package func follow(_ watches: inout [String: ShortageWatch]) {
        let view = state.view
        board.sample(now: Self.wallClock) { demand in
            (view.routes[demand.id]?.candidates ?? []).reduce(0) { sum, candidate in
                sum
                    + (candidate.state == .running && demand.sites.contains(candidate.node.site)
                        ? candidate.load.sample().slots : 0)
            }
        }
        board.setWantedStarts(wantedStarts(&watches, in: view))
    }

    // MARK: The plan

    /// What this node knows of a model's servers and demand.
    package func federationState(of model: String) -> FederationState { stateAndCandidates(of: model, in: state.view).state }

    /// - Returns: also the candidate of each member.
    private func stateAndCandidates(of model: String, in view: RoutingView) -> (
        state: FederationState, candidates: [Candidate]
    ) {
        var (federation, candidates) = (FederationState(), [Candidate]())
        guard let routes = view.routes[model], routes.id == model else { return (federation, candidates) }
        let (blocks, now) = (state.blocks.current, wallSeconds())
        func isHeard(_ node: NodeID) -> Bool {
            node == state.me || blocks?.matchingBlock(sendingTo: node, nowSeconds: now) == nil
        }
        for candidate in routes.candidates where candidate.isOwn && isHeard(candidate.node) {
            guard !candidate.isDraining, candidate.state != .disconnected, candidate.state != .maintenance else {
                federation.hasAbsentMembers = true
                continue
            }
            if candidate.isLocal { federation.me = federation.members.count }
            federation.members.append(FederationPlan.Member(candidate, view.mesh[candidate.node], nowSeconds: now))
            candidates.append(candidate)
        }
        federation.demands =
            board.demands.filter { $0.id == model }.map { (state.me.site, $0) }
            + view.demands[model, default: []].filter { $0.node != state.me && isHeard($0.node) }.map {
                ($0.node.site, $0.demand)
            }
        return (federation, candidates)
    }

    /// Where a server of a model is being added, or why none is.
    package func explainScaling(_ routes: ModelRoutes) -> String {
        let id = routes.parent ?? routes.id
        guard state.view.routes[id]?.isScaled == true else {
            return "no server is being added: no site starts it for others"
        }
        return federationState(of: id).plan(now: Self.wallClock).explanation
    }

    // MARK: Sites without a planner

    /// A shortage must last this long before such a node is asked. Its start is not taken back when the shortage ends.
    private static let startDelaySeconds = 30.0

    /// Finds the starts that the plan has chosen at nodes which do not follow it themselves.
    private func wantedStarts(_ watches: inout [String: ShortageWatch], in view: RoutingView) -> [String: NodeID] {
        let models = Set(board.demands.map(\.id)).filter {
            view.routes[$0]?.candidates.contains(where: \.startsOnRequestAlone) == true
        }
        watches = watches.filter { models.contains($0.key) }
        var wanted: [String: NodeID] = [:]
        for model in models {
            let (federation, members) = stateAndCandidates(of: model, in: view)
            let added = watches[model, default: ShortageWatch()]
                .additions(in: federation.plan(now: Self.wallClock), delaySeconds: Self.startDelaySeconds)
            wanted[model] = zip(added, members).first { $0 > 0 && $1.startsOnRequestAlone }?.1.node
        }
        return wanted
    }

    /// The start that the plan wants, if this request may ask for it. A site starts a model only in a user's name.
    func wantedStart(after ticket: DemandBoard.Ticket, of request: InferenceRequest) -> (routes: ModelRoutes, index: Int)? {
        guard let node = board.wantedStart(of: ticket), let routes = state.view.routes[ticket.key.model],
            let index = routes.candidates.firstIndex(where: { $0.node == node }),
            routes.candidates[index].startsOnRequestAlone,
            state.choice.exclusion(of: routes.candidates[index], for: request.needs, asIfRunning: true) == nil
        else { return nil }
        return (routes, index)
    }
}

extension Candidate {
    /// Whether it is stopped, and its site would start it for others but has no planner for it.
    fileprivate var startsOnRequestAlone: Bool {
        variant.state == .stopped && !variant.runsAsJobs && variant.start?.sites.isEmpty == false
    }
}

extension StartOffer {
    /// Whether its groups leave out a user of another site.
    fileprivate func excludes(_ user: UserIdentity?) -> Bool {
        !groups.isEmpty && !groups.contains { user?.groups.contains($0) == true }
    }
}

extension FederationPlan.Member {
    fileprivate init(_ candidate: Candidate, _ node: NodeView?, nowSeconds: UInt64) {
        self.init(site: candidate.node.site, tiebreak: ColdPlan.weight(of: candidate))
        offer = candidate.variant.start
        leavesAt = node?.identity?.maintenance.flatMap { $0.isOver(at: nowSeconds) ? nil : Double($0.from) }
        if let report = node?.load?.models.first(where: { $0.id == candidate.variant.id })?.servers {
            (servers, isReporting) = (report, true)
            return
        }
        let state = candidate.variant.state
        servers.slots = state == .running ? candidate.load.sample().slots : 0
        (servers.serving, servers.planned) = (state == .running ? 1 : 0, state == .running || state.isStartPending ? 1 : 0)
        (servers.room, servers.hasBudget) = (candidate.startsOnRequestAlone ? 1 : 0, true)
    }
}
