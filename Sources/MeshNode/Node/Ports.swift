import API
import APITypes
import Base
import CLinux
import Configuration
import NodeCore
import OperatingSystem
import Routing
import Synchronization
import Transport

/// The node's listening sockets, and the limits that all connections share.
struct Ports: Sendable {
    /// Grace period in which a client may send one more request on a kept-alive connection. The client cannot know yet that the
    /// node is stopping.
    static let drainGraceNanoseconds: UInt64 = 1_000_000_000

    private let environment: NodeEnvironment
    let sockets: ListeningSockets
    /// The advertised URLs of the ports.
    let apiURL: String
    let meshURL: String
    let memory: MemoryBudget
    private let refusals = RefusedConnections()
    private let connectionLimit: Limit
    /// Nil if the API has no TLS.
    let apiCertificate: APICertificate?

    private var configuration: NodeConfiguration { environment.configuration }

    init(_ environment: NodeEnvironment) throws(CommandFailure) {
        let configuration = environment.configuration
        self.environment = environment
        apiCertificate = try Self.apiSecurity(configuration).map {
            APICertificate($0, stateDirectory: configuration.stateDirectory, log: environment.log)
        }
        sockets = try ListeningSockets(configuration, count: environment.workers.count)
        apiURL = sockets.apiURL(configuration)
        meshURL = configuration.advertise.mesh ?? "https://\(sockets.mesh[0].address)"
        memory = MemoryBudget(bytes: configuration.limits.heldBodiesBytes)
        connectionLimit = Limit(configuration.limits.connections)
    }

    private static func apiSecurity(_ configuration: NodeConfiguration) throws(CommandFailure) -> APISecurity? {
        guard let tls = configuration.tls else { return nil }
        return try orFail { try APISecurity(tls, stateDirectory: configuration.stateDirectory) }
    }

    func register(in registry: inout Registry) {
        let (refusals, memory) = (refusals, memory)
        registry.healthReports.append { $0.refusedConnections = refusals.recentCount }
        registry.metrics.append { page in
            page.counter(
                "meshnode_connections_refused_total", "Connections closed at once because of `limits.connections`.",
                refusals.count)
            page.counter(
                "meshnode_connections_shed_total",
                "New connections that an overloaded node closed unserved, because the client had left or waited too long.",
                refusals.shed.load(ordering: .relaxed))
            page.gauge("meshnode_held_bodies_bytes", "Memory that counts against `limits.heldBodiesBytes`.", memory.inUse)
            page.counter(
                "meshnode_held_bodies_refused_total", "Requests refused because of `limits.heldBodiesBytes`.",
                memory.refusals)
        }
    }

    /// Keeps the waiting requests well below the connections, descriptors and memory, so that other requests always get through.
    static func limit(_ waiting: WaitingRequests, by limits: LimitConfiguration) {
        waiting.setCapacity(requests: limits.waitingCapacity, descriptors: Descriptors.forWaitingRequests)
    }

    /// Starts accepting connections from other nodes.
    func openMesh(_ port: MeshPort, of api: NodeAPI, securedBy tls: TLSSource) -> HTTPService {
        let service = service(port, tls, api.waiting)
        open([(sockets.mesh, service)], once: { true })
        return service
    }

    /// Accepts other nodes and jobs at a wider address too, for as long as the node runs.
    func widenMesh(to address: ListenAddress, for service: HTTPService) throws(CommandFailure) {
        do throws(TransportError) {
            let socket = try ListeningSocket.bind(besideOwn: try address.socketAddress, count: environment.workers.count)
            open([([socket], service)], once: { true })
        } catch { throw CommandFailure(exitCode: 1, message: error.message) }
    }

    /// Starts accepting client connections as soon as `condition` is true. Until then they wait in the kernel's backlog.
    func openAPI(_ server: APIServer, of api: NodeAPI, once condition: @escaping @Sendable () -> Bool) {
        // A certificate that the node issues is for the network. Its own machine needs none.
        let plainHTTP = PlainHTTPPolicy(
            isServed: { $0.isLoopback && apiCertificate?.isSelfIssued == true }, refusal: PlainHTTPRefusal(api))
        func clients(_ handler: any HTTPHandler) -> HTTPService {
            service(
                handler, apiCertificate?.source ?? TLSSource(nil), api.waiting, plainHTTP: plainHTTP,
                drainGrace: Self.drainGraceNanoseconds, admits: Self.admission(configuration))
        }
        let users: any HTTPHandler = sockets.admin.isEmpty ? server : UsersPort(server: server)
        open([(sockets.api, clients(users)), (sockets.admin, clients(server))], once: condition)
        apiCertificate?.start(on: environment.workers[0])
    }

    func prepareReload(_ next: NodeConfiguration) throws(CommandFailure) -> () -> Void {
        let security = try Self.apiSecurity(next)
        return {
            connectionLimit.value = next.limits.connections
            memory.limit.value = next.limits.heldBodiesBytes
            if let security { apiCertificate?.use(security) }
        }
    }

    private func service(
        _ handler: any HTTPHandler, _ secured: TLSSource, _ waiting: WaitingRequests, plainHTTP: PlainHTTPPolicy? = nil,
        drainGrace: UInt64 = 0,
        admits: (@Sendable (SocketAddress) -> Bool)? = nil
    ) -> HTTPService {
        var timeouts = HTTPServerTimeouts()
        timeouts.head = nanoseconds(configuration.timeouts.headSeconds)
        timeouts.body = nanoseconds(configuration.timeouts.bodySeconds)
        timeouts.idle = nanoseconds(configuration.timeouts.idleSeconds)
        timeouts.write = nanoseconds(configuration.timeouts.writeSeconds)
        timeouts.drainGrace = drainGrace
        let proxies = configuration.trustedProxies
        return HTTPService(
            handler: handler, securedBy: secured, plainHTTP: plainHTTP, timeouts: timeouts,
            maximumConnections: connectionLimit,
            memory: memory, admits: admits, isShared: { address in proxies.contains { $0.contains(address.host) } },
            waitingCount: { waiting.count },
            onShortage: { [log = environment.log] in
                log.finding(.descriptors).warnThrottled(
                    "descriptors",
                    "file descriptors are running low, so idle connections are closed: raise LimitNOFILE or ulimit -Hn; limit=\(Descriptors.limit)"
                )
            },
            onRefusal: { [refusals, connectionLimit, log = environment.log] in
                refusals.add()
                log.warnThrottled(
                    "connections",
                    "connections are refused: raise limits.connections, of which one address may use a quarter; limit=\(connectionLimit.value)"
                )
            },
            onShed: { [refusals, log = environment.log] in
                refusals.shed.add(1, ordering: .relaxed)
                log.finding(.overload).warnThrottled(
                    "shed", "new connections arrive faster than this node can serve them: give it more CPU time")
            })
    }

    /// Starts accepting connections on every loop as soon as `condition` holds.
    private func open(_ services: [([ListeningSocket], HTTPService)], once condition: @escaping @Sendable () -> Bool) {
        for worker in environment.workers {
            worker.spawn { context in
                let alarm = Alarm(loop: context.loop)
                while !condition() { await alarm.sleep(nanoseconds: 10_000_000) }
                for (sockets, service) in services { for socket in sockets { await worker.serve(socket, service) } }
            }
        }
    }

    /// Accepts plain HTTP only from loopback and from the trusted proxies.
    private static func admission(_ configuration: NodeConfiguration) -> (@Sendable (SocketAddress) -> Bool)? {
        guard configuration.tls == nil, !configuration.trustedProxies.isEmpty else { return nil }
        let proxies = configuration.trustedProxies
        return { address in address.isLoopback || proxies.contains { $0.contains(address.host) } }
    }
}

/// Counts the connections that were closed because of a limit or of overload.
private final class RefusedConnections: Sendable {
    private static let recentNanoseconds: UInt64 = 15 * 60 * 1_000_000_000

    private let state = Locked((count: 0, lastAt: UInt64(0)))
    let shed = Atomic<Int>(0)

    func add() { state.withLock { $0 = ($0.count + 1, mesh_monotonic_ns()) } }

    var count: Int { state.withLock { $0.count } }
    /// The count, if the last was recent.
    var recentCount: Int? {
        state.withLock { $0.count > 0 && mesh_monotonic_ns() - $0.lastAt < Self.recentNanoseconds ? $0.count : nil }
    }
}
