import Base
import Dialects
import Gossip
import Selection

/// The location of a site's models behind a FIRST gateway (argonne-lcf/FIRST).
public struct FirstGateway: Sendable, Equatable {
    public enum Version: Sendable, Equatable {
        /// Requests go to `{path}/{cluster}/{framework}/v1/…`; states come from `{path}/{cluster}/jobs` and `{path}/list-endpoints`.
        case one(Cluster)
        /// Requests go to `{path}/federated/v1/…`, or to those of a deployment. Only their errors show that a model does not run.
        case two(deployment: String?)
    }

    public struct Cluster: Sendable, Equatable {
        public var name: String
        /// A label in the gateway's catalog, such as `vllm`; not a protocol.
        public var framework: String
        /// The walltime limit of a job, in seconds. The gateway reports only elapsed time, never this limit.
        public var walltimeSeconds: Double?

        public init(name: String, framework: String, walltimeSeconds: Double? = nil) {
            self.name = name
            self.framework = framework
            self.walltimeSeconds = walltimeSeconds
        }
    }

    /// The wait in seconds when an overloaded gateway gives none.
    public static let retryAfterSeconds = 5

    /// The path of the gateway's URL without a trailing slash, such as `/resource_server`.
    public var path: String
    public var version: Version

    public init(path: String, version: Version) {
        self.path = path
        self.version = version
    }

    /// The path prefix before `/v1/…`.
    public var basePath: String {
        switch version {
        case .one(let cluster): "\(path)/\(cluster.name)/\(cluster.framework)"
        case .two(let deployment?): "\(path)/deployments/\(deployment.replacing("/", with: "~"))"
        case .two(nil): "\(path)/federated"
        }
    }
}

/// The models of which a gateway of version 2 has said that they are starting.
package final class GatewayStarts: Sendable {
    /// Times are monotonic nanoseconds.
    package struct Start: Sendable {
        /// When the gateway first said so.
        let since: UInt64
        let expectedAt: UInt64?
        /// When the gateway is asked again.
        package let retryAt: UInt64

        package func observation(now: UInt64) -> Observation {
            let seconds = expectedAt.map { (Double($0 - min(now, $0)) * 1e-9).rounded(.up) }
            return Observation(state: .starting, etaSeconds: seconds, reason: "its FIRST gateway has no replica ready")
        }
    }

    /// Asking keeps a gateway trying, so after this long only a user's request asks again.
    private static let maxNanoseconds: UInt64 = 3600 * 1_000_000_000
    private static let retrySeconds = 1...60

    private let starts = Locked<[String: Start]>([:])

    /// Records a gateway's answer to a request for a model.
    ///
    /// - Returns: nil unless the answer says that the model is starting.
    @discardableResult
    package func record(_ error: FirstError, retryAfterSeconds: Int?, of model: String, now: UInt64) -> Start? {
        guard let coldStart = error.coldStart else { return nil }
        let pause = min(
            max(retryAfterSeconds ?? FirstGateway.retryAfterSeconds, Self.retrySeconds.lowerBound),
            Self.retrySeconds.upperBound)
        return starts.withLock { starts in
            starts[model] = Start(
                since: starts[model]?.since ?? now,
                expectedAt: coldStart.etaSeconds.map { now + LiveLoad.nanoseconds(Bounds.seconds($0)) },
                retryAt: now + UInt64(pause) * 1_000_000_000)
            return starts[model]
        }
    }

    package func start(of model: String, now: UInt64) -> Start? {
        starts.withLock { starts in
            if let start = starts[model], now > start.since + Self.maxNanoseconds { starts[model] = nil }
            return starts[model]
        }
    }

    package func end(of model: String) { starts.withLock { $0[model] = nil } }
}
