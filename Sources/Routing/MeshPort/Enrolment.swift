import Base
import Transport
import Trust

/// The service for clients that are not nodes yet: fetching the federation's trust bundle, and joining. They connect to the mesh port with a
/// separate application protocol and no certificate. Only these routes are served on that protocol, and on no other.
public protocol Enrolment: Sendable {
    /// The roots that the federation trusts.
    func bundle() async -> EnrolmentResponse
    /// Handles a join request.
    ///
    /// - Parameter body: JSON of at most `EnrolmentRoutes.bodyBytes`.
    func join(_ body: [UInt8], from address: SocketAddress?) async -> EnrolmentResponse
}

/// A JSON response to an enrolment request.
public struct EnrolmentResponse: Sendable {
    public var status: Int
    public var body: [UInt8]

    public init(status: Int = 200, body: [UInt8]) {
        self.status = status
        self.body = body
    }

    /// An error in the standard format.
    public static func refusal(_ status: Int, _ code: String, _ message: String) -> EnrolmentResponse {
        let type = status < 500 ? "invalid_request_error" : "server_error"
        let body = errorBody(message, type: type, code: code)
        return EnrolmentResponse(status: status, body: Array(body.utf8))
    }
}

/// Rate-limits enrolment requests with one token bucket per address and one for all addresses.
final class EnrolmentLimiter: Sendable {
    struct Settings: Sendable {
        /// Burst size and refill rate for one address. A join takes two requests.
        var burst = 100.0
        var perSecond = 2.0
        /// Burst size and refill rate for all addresses together.
        var totalBurst = 500.0
        var totalPerSecond = 20.0
        /// Maximum number of addresses tracked.
        var addresses = 4096
    }

    private struct Bucket {
        var level: Double
        var at: UInt64

        /// Takes a token and returns 0, or returns the seconds until one is available.
        mutating func take(burst: Double, perSecond: Double, now: UInt64) -> Double {
            // Each event loop caches its own time, which may be slightly behind the last caller's.
            level = min(burst, level + Double(now - min(at, now)) / 1e9 * perSecond)
            at = max(at, now)
            guard level < 1 else {
                level -= 1
                return 0
            }
            return (1 - level) / perSecond
        }
    }

    private struct State {
        var all: Bucket?
        var byAddress: [String: Bucket] = [:]
    }

    private let settings: Settings
    private let state = Locked(State())

    init(_ settings: Settings = Settings()) { self.settings = settings }

    /// Number of addresses currently tracked.
    var addressCount: Int { state.withLock { $0.byAddress.count } }

    /// - Parameters:
    ///   - address: the client's address.
    ///   - now: monotonic nanoseconds.
    /// - Returns: nil if the request is allowed, otherwise the retry delay in seconds.
    func retryDelay(_ address: String, now: UInt64) -> Int? {
        state.withLock { state in
            var bucket = state.byAddress[address] ?? Bucket(level: settings.burst, at: now)
            var wait = bucket.take(burst: settings.burst, perSecond: settings.perSecond, now: now)
            // An address over its own limit does not use up the shared bucket.
            if wait == 0 {
                var all = state.all ?? Bucket(level: settings.totalBurst, at: now)
                wait = all.take(burst: settings.totalBurst, perSecond: settings.totalPerSecond, now: now)
                state.all = all
            }
            if state.byAddress.count >= settings.addresses, state.byAddress[address] == nil { state.byAddress.removeAll() }
            state.byAddress[address] = bucket
            return wait == 0 ? nil : max(1, Int(wait.rounded(.up)))
        }
    }
}

extension MeshPort {
    /// Serves a client that is not a node yet.
    @inline(never)
    func enrol(_ exchange: HTTPExchange, _ enrolment: any Enrolment) async {
        let address = exchange.stream.remoteAddress
        if let seconds = enrolmentLimiter.retryDelay(address?.host ?? "", now: exchange.worker.loop.now) {
            exchange.closesAfter = true
            let refusal = EnrolmentResponse.refusal(
                429, "too_many_requests", "too many requests to join; try again in \(seconds) s")
            return await exchange.respond(status: refusal.status, contentType: "application/json", body: refusal.body) {
                $0.field("Retry-After", seconds)
            }
        }
        let isBundle = exchange.withPath { MeshWire.equal($0, EnrolmentRoutes.bundlePath) }
        let isJoin = exchange.withPath { MeshWire.equal($0, EnrolmentRoutes.joinPath) }
        switch exchange.request.head.method {
        case .get where isBundle: await send(await enrolment.bundle(), exchange)
        case .post where isJoin || exchange.withPath({ MeshWire.equal($0, EnrolmentRoutes.recoveryPath) }):
            // Allow one join per connection.
            exchange.closesAfter = true
            do throws(HTTPSyntaxError) {
                let range = try await exchange.readBody(limit: EnrolmentRoutes.bodyBytes)
                let body = Array(exchange.headBytes[range])
                await send(isJoin ? await enrolment.join(body, from: address) : await recovery(body), exchange)
            } catch { await send(.refusal(error.status, "bad_body", error.reason), exchange) }
        default:
            exchange.closesAfter = true
            await send(
                .refusal(404, "unknown_route", "only enrolment routes are available without a node certificate"), exchange)
        }
    }

    private func send(_ response: EnrolmentResponse, _ exchange: HTTPExchange) async {
        await exchange.respond(status: response.status, contentType: "application/json", body: response.body)
    }
}
