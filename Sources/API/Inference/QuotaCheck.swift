import APITypes
import Base
import CLinux
import Dialects
import Gossip
import LocalModels
import Routing
import Transport

extension NodeAPI {
    /// Whether any quota may apply to the call.
    @inline(never)
    func hasQuotas(_ call: Call) -> Bool {
        meshState.quotas?.isEmpty == false || call.caller?.key?.limits.tokensPerDay != nil
    }

    /// Counts a request against its quotas, before it is routed. The router lets it wait for those that others hold.
    ///
    /// - Throws: 429, in the form that OpenAI's and Anthropic's clients expect.
    @inline(never)
    func claimQuotas(for prepared: Prepared, _ call: Call) async throws(APIError) {
        let request = prepared.request
        let keyLimit = call.caller?.key?.limits.tokensPerDay
        guard
            let claim = meshState.quotaClaim(
                for: request, from: nil, parent: prepared.routes.parent, keyTokensPerDay: keyLimit)
        else { return }
        do throws(QuotaRefusal) {
            try await claim.arrive(mayWait: call.lineAttempt == nil, hasOtherModel: request.fallback.hasRunningMember)
        } catch {
            call.quotas = error.appliedQuotas
            // Its batch then sends it when another line has ended, instead of pausing all.
            if call.isBatchLine, error.reason == .busy {
                throw APIError(RoutingFailure(.overloaded, status: 503, error.message, retryAfterSeconds: 1))
            }
            throw APIError(error)
        }
        request.quota = claim
        call.quotas = claim.appliedQuotas
    }

    /// Reserves room in every quota that applies to work that does not wait.
    ///
    /// - Returns: a hold to settle; nil if no quota applies.
    /// - Throws: as `claimQuotas`.
    @inline(never)
    package func takeQuotas(
        _ call: Call, model: String, parent: String? = nil, project: String?, _ tokens: TokenEstimate
    ) async throws(APIError) -> QuotaReservation? {
        guard let quotas = meshState.quotas, hasQuotas(call) else { return nil }
        let request = QuotaRequest(
            user: call.caller?.user, key: call.caller?.key?.id, keyTokensPerDay: call.caller?.key?.limits.tokensPerDay,
            project: project, model: model, parent: parent)
        do throws(QuotaRefusal) {
            let reservation = try await quotas.take(
                request, tokens, now: mesh_realtime_ns() / 1_000_000,
                deadline: call.worker.loop.now &+ QuotaRules.peerTimeoutNanoseconds)
            call.quotas = reservation?.appliedQuotas
            return reservation
        } catch {
            call.quotas = error.appliedQuotas
            throw APIError(error)
        }
    }
}

extension TokenEstimate {
    /// The estimate for a request of unknown size, which needs at least one token.
    package static let any = TokenEstimate(expected: 1, minimum: 1)
}

extension APIError {
    package init(_ refusal: QuotaRefusal) {
        self.init(
            429, type: refusal.type, code: refusal.code, refusal.message, retryAfterSeconds: refusal.retryAfterSeconds)
        self.retryAfterMilliseconds = refusal.retryAfterMilliseconds
        self.isFinal = Self.isFinal(retryAfterSeconds: refusal.retryAfterSeconds)
    }

    /// Makes another site's quota rejection look like one of this node's own.
    mutating func markAsQuotaRejection(_ failure: RoutingFailure) {
        self.parameter = nil
        if failure.kind == .quotaSpent { self.type = failure.kind.rawValue }
        self.isFinal = Self.isFinal(retryAfterSeconds: failure.retryAfterSeconds)
    }

    /// Whether clients should not retry. The SDKs honor `Retry-After` up to a minute; beyond that they would retry every few seconds in vain.
    ///
    /// - Parameter retryAfterSeconds: nil if there will never be room.
    package static func isFinal(retryAfterSeconds: Int?) -> Bool { retryAfterSeconds.map { $0 > 60 } ?? true }
}

extension AppliedQuotas {
    /// Writes the rate limit headers for the request quota and the token quota closest to exhaustion, as the dialect's SDKs expect them.
    func write(to sink: any ResponseSink, _ dialect: Dialect) {
        let now = mesh_realtime_ns() / 1_000_000
        let requests = requests?.later(from: at, to: now)
        let tokens = tokens?.later(from: at, to: now)
        if dialect == .anthropic {
            if let requests {
                sink.field("anthropic-ratelimit-requests-limit", requests.limit)
                sink.field("anthropic-ratelimit-requests-remaining", max(0, requests.remaining))
                sink.field("anthropic-ratelimit-requests-reset", requests.resetTime(now: now))
            }
            if let tokens {
                sink.field("anthropic-ratelimit-tokens-limit", tokens.limit)
                sink.field("anthropic-ratelimit-tokens-remaining", max(0, tokens.remaining))
                sink.field("anthropic-ratelimit-tokens-reset", tokens.resetTime(now: now))
            }
            return
        }
        if let requests {
            sink.field("x-ratelimit-limit-requests", requests.limit)
            sink.field("x-ratelimit-remaining-requests", max(0, requests.remaining))
            sink.field("x-ratelimit-reset-requests", requests.resetText)
        }
        if let tokens {
            sink.field("x-ratelimit-limit-tokens", tokens.limit)
            sink.field("x-ratelimit-remaining-tokens", max(0, tokens.remaining))
            sink.field("x-ratelimit-reset-tokens", tokens.resetText)
        }
    }
}

extension QuotaStatus {
    /// The status with its reset time advanced from `then` to `now`, since a response may come long after its request. Both are Unix time in
    /// milliseconds.
    func later(from then: UInt64, to now: UInt64) -> QuotaStatus {
        var status = self
        if now > then { status.resetSeconds = max(0, resetSeconds - Double(now - then) / 1000) }
        return status
    }

    private var wholeSeconds: Int { Int(min(max(resetSeconds, 0), Double(QuotaRefusal.maxRetrySeconds)).rounded(.up)) }

    /// The time until the reset in OpenAI's format: `1s`, `6m0s`, `23h59m59s`. Short enough to avoid a heap allocation.
    var resetText: String {
        let (seconds, minutes, hours) = (wholeSeconds % 60, wholeSeconds / 60 % 60, wholeSeconds / 3600)
        if hours > 0 { return "\(hours)h\(minutes)m\(seconds)s" }
        return minutes > 0 ? "\(minutes)m\(seconds)s" : "\(seconds)s"
    }

    /// The reset time in RFC 3339.
    ///
    /// - Parameter now: Unix time in milliseconds.
    func resetTime(now: UInt64) -> String { Timestamp.text(seconds: now / 1000 + UInt64(wholeSeconds)) }
}
