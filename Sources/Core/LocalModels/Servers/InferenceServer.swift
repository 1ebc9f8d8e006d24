import APITypes
import Base
import Selection
import ServerProfiles
import Synchronization
import Transport

/// An inference server that this node reaches directly. Shared by its models.
public final class InferenceServer: Sendable {
    public let upstream: Upstream
    package let paths: ServerPaths
    /// The path of each `InferenceRoute`, by its raw value. Nil if they are the usual ones.
    public let routePaths: [String]?
    public let headers: FixedHeaders?
    /// Whether it is somebody else's service, at which each request may count.
    package let isHosted: Bool
    /// Decides which headers pass between it and clients.
    public let party: HeaderForwarding.Party
    /// The credential sent to the server; nil without a key.
    package let credential: Credential?
    /// Set where the server is a gateway.
    package let gateway: (any GatewayProfile)?
    public let isGateway: Bool
    package let knowledge = ServerKnowledge()
    package let limit = ServerLimit()
    package let rateLimits = RateLimits()
    package let checks = HealthChecks()
    package let turns = ServerTurns()
    package let gatewayStarts = GatewayStarts()
    public let suspects = Locked(SuspectRuns())
    /// This node's requests there that have several texts or choices.
    package let multipleRequests = Atomic(0)
    package let ranks = Locked(RankChoice())
    private let hasSeveralRanks = Atomic(false)
    private let lastProgress = Atomic<UInt64>(0)
    private let tokenCount = Locked<Double?>(nil)
    private let isEndExpected = Atomic<Bool>(false)
    private let isGone = Atomic<Bool>(false)
    private let hasResponded = Atomic<Bool>(false)
    private let lastAccountRefusal = Atomic<UInt8>(0)
    private let log: @Sendable (String) -> Void

    /// - Parameter log: Receives operator messages about the server, on every occurrence.
    package init(
        upstream: Upstream, basePath: String, isExact: Bool = false, query: SecretQuery? = nil, headers: FixedHeaders? = nil,
        isHosted: Bool = false,
        credential: Credential? = nil, gateway: (any GatewayProfile)? = nil,
        log: @escaping @Sendable (String) -> Void = { _ in }
    ) {
        self.upstream = upstream
        let paths = ServerPaths(base: basePath, isExact: isExact, query: query)
        self.paths = paths
        let hasUsualPaths = basePath.isEmpty && !isExact && query == nil
        routePaths = hasUsualPaths ? nil : InferenceRoute.allCases.map { paths.target($0.path.description) }
        self.headers = headers
        self.isHosted = isHosted
        party = isHosted || gateway != nil ? .otherSite : .ownServer
        self.credential = credential
        self.gateway = gateway
        isGateway = gateway != nil
        self.log = log
    }

    /// The path of the configured base URL without its `/v1`.
    public var basePath: String { paths.base }

    /// The `Authorization` value for the server; nil without a key.
    package var authorization: String? { credential?.authorization }

    /// Logs a message. It may quote the server, which may quote its key.
    package func report(_ message: String) { log(String(decoding: hidingSecrets(in: Array(message.utf8)), as: UTF8.self)) }

    /// One of its errors without its key and the query of its address, which some services quote.
    package func hidingSecrets(in error: [UInt8]) -> [UInt8] {
        let withoutKey = credential?.hidingKey(in: error) ?? error
        return paths.query?.hidingValues(in: withoutKey) ?? withoutKey
    }

    package var hasSecrets: Bool { credential != nil || paths.query != nil }

    /// Whether the site is a customer there.
    package var hasAccount: Bool { hasSecrets || isHosted }

    /// Why it has refused the site's account. Nil once it has accepted a request again.
    package var accountRefusal: AccountRefusal? {
        get { AccountRefusal(rawValue: lastAccountRefusal.load(ordering: .relaxed)) }
        set { lastAccountRefusal.store(newValue?.rawValue ?? 0, ordering: .relaxed) }
    }

    /// Records that the server has begun a response to a user's request.
    public func didRespond() { hasResponded.store(true, ordering: .relaxed) }

    /// Whether it has done so since the last `takeSignOfLife`.
    package var hasSignOfLife: Bool { hasResponded.load(ordering: .relaxed) }

    package func takeSignOfLife() -> Bool { hasResponded.exchange(false, ordering: .relaxed) }

    /// When the server last produced text for any request, as far as this node knows, in monotonic nanoseconds. A head does not count: vLLM sends
    /// that while its engine hangs.
    public var progressAt: UInt64 { lastProgress.load(ordering: .relaxed) }

    public func didProgress(now: UInt64) { lastProgress.store(now, ordering: .relaxed) }

    /// Whether its metrics show progress, also that of responses that are not streamed.
    public var countsTokens: Bool { tokenCount.withLock { $0 != nil } }

    /// - Parameter count: a counter from its metrics that grows with each token; nil if it has none.
    package func observe(tokenCount count: Double?, now: UInt64) {
        tokenCount.withLock { known in
            if count != nil, count != known { didProgress(now: now) }
            known = count
        }
    }

    /// Whether it runs several data-parallel ranks, and lets a request name one.
    package var hasRanks: Bool { hasSeveralRanks.load(ordering: .relaxed) }

    package func observe(rankCount: Int) {
        ranks.withLock { $0.resize(ranks: min(rankCount, RankChoice.maxRanks)) }
        hasSeveralRanks.store(rankCount > 1, ordering: .relaxed)
    }

    /// Whether its job is ending, so that no request is to blame for its death.
    package var expectsEnd: Bool {
        get { isEndExpected.load(ordering: .relaxed) }
        set { isEndExpected.store(newValue, ordering: .relaxed) }
    }

    public var hasExited: Bool { isGone.load(ordering: .relaxed) }

    /// Records that its job has reported the end of its process.
    package func didExit() {
        isGone.store(true, ordering: .relaxed)
        for waiter in checks.takeRequests() { waiter.grant() }
    }

    /// Clears what was learned when the server goes down, because a different one may replace it.
    package func forget() {
        knowledge.forget()
        limit.forget()
    }
}
