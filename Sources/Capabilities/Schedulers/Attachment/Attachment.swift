import Base
import CLinux
import Gossip
import LocalModels
import NodeCore
import OperatingSystem
import Scaling
import Transport
import Trust

/// The right of one job, or of one server that an operator runs by hand, to attach. It holds digests, and no secret.
struct Attachment: Codable, Equatable {
    struct Manual: Codable, Equatable {
        /// The operator who asked for it.
        var actor: String
        /// When it was made or last heard of, in seconds since 1970.
        var seenAt: Double
        var host: String?
        var isReleased = false
    }

    let tokenDigest: String
    /// The key that the token is bound to, and the run of the job that made the key.
    var keyDigest: String?
    var run: String?
    var manual: Manual?

    static func digest(_ secret: String) -> String { Digest.hex(Digest.sha256(Array(secret.utf8))) }
}

/// What a job tells its node, every few seconds.
struct AttachmentReport: Decodable {
    enum State: String, Decodable {
        case loading, listening
        /// The job has been signalled.
        case ending
        case exited
    }

    var state: State
    var host: String
    /// The key that its server requires.
    var serverKey: String?
    /// How the server ended.
    var exit: String?
    /// What has gone wrong without ending the job.
    var warning: String?
    /// The end of the job's log, if it has changed.
    var log: String?
    /// What a shared job has and runs.
    var inventory: JobInventory?

    static let maxBytes = 256 << 10

    /// Whether the key can stand in a header, and the inventory is one that a job can have.
    var isValid: Bool { serverKey?.utf8.allSatisfy { (0x21...0x7e).contains($0) } ?? true && inventory?.isValid != false }
}

/// A job's server as a member of its model's pool.
struct AttachedServer {
    let server: InferenceServer
    let connections: AttachedConnections
    let pool: ServerPool
    let stopWatching: @Sendable () -> Void
    /// Since when the server has answered without having the model, in seconds since 1970.
    var lacksModelSince: Double?

    init(name: String, key: String?, of entry: JobModelEntry, host: any ServerHost, log: Logger) {
        let connections = AttachedConnections()
        let upstream = Upstream(target: HostAndPort(host: "localhost", port: 80), tls: nil, dialPath: .over(connections))
        let server = InferenceServer(
            upstream: upstream, basePath: "", credential: key.map { Credential(fixed: $0) }
        ) { [id = entry.model.id] in
            log.warnThrottled("server \(name) \($0.prefix(80))", "\($0); model=\(id) job=\(name)")
        }
        self.init(name: name, server: server, connections: connections, of: entry, host: host)
    }

    /// Adds a server to a pool. It may be a member of an earlier one too.
    init(
        name: String, server: InferenceServer, connections: AttachedConnections, of entry: JobModelEntry,
        host: any ServerHost
    ) {
        self.server = server
        self.connections = connections
        pool = entry.pool
        pool.add(server, name: name, isOpen: false)
        stopWatching = host.watch(server, of: entry.model)
    }

    var member: ServerPool.Member? { pool.member(server) }

    /// Whether it has requests, or may still be given one.
    var isBusy: Bool { member.map { $0.isOpen || $0.running > 0 } ?? false }

    var hasRequests: Bool { member.map { $0.running > 0 } ?? false }

    var isAnswering: Bool { !connections.isSilent && member?.state == .running }

    /// Takes it out of use. Polls go on while it has requests, and end those that hang.
    ///
    /// - Returns: whether it has left the pool.
    func detach() -> Bool {
        connections.close()
        return leavePool()
    }

    /// The same, but its connections stay open for another pool.
    func leavePool() -> Bool {
        pool.set(server, isOpen: false, end: nil)
        guard !isBusy else { return false }
        stopWatching()
        pool.remove(server)
        return true
    }
}
