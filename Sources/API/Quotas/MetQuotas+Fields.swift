import Base
import CLinux
import Gossip
import Routing
import Transport

extension MetQuotas {
    /// Tells how the quota nearest to its end stands, for requests and for tokens, as the SDKs of the route's dialect know it.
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

extension QuotaStand {
    /// An answer may come long after its request.
    ///
    /// - Parameters: milliseconds since 1970.
    func later(from then: UInt64, to now: UInt64) -> QuotaStand {
        var stand = self
        if now > then { stand.resetSeconds = max(0, resetSeconds - Double(now - then) / 1000) }
        return stand
    }

    private var wholeSeconds: Int { Int(min(max(resetSeconds, 0), 86_400).rounded(.up)) }

    /// As OpenAI writes durations: `1s`, `6m0s`, `23h59m59s`. Short enough to need no memory of its own.
    var resetText: String {
        let (seconds, minutes, hours) = (wholeSeconds % 60, wholeSeconds / 60 % 60, wholeSeconds / 3600)
        if hours > 0 { return "\(hours)h\(minutes)m\(seconds)s" }
        return minutes > 0 ? "\(minutes)m\(seconds)s" : "\(seconds)s"
    }

    /// When that is, in RFC 3339.
    ///
    /// - Parameter now: milliseconds since 1970.
    func resetTime(now: UInt64) -> String { Timestamp.text(seconds: now / 1000 + UInt64(wholeSeconds)) }
}
