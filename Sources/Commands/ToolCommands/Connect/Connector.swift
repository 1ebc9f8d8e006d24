import APITypes
import Base
import ClientCommands
import Dialects
import Glibc
import OperatingSystem
import Transport
import Trust

/// What `meshnode connect status` shows.
struct ConnectStatus: Codable, Sendable {
    struct Node: Codable, Sendable {
        var node: String
        var url: String
        var roundTripMilliseconds: Double?
        var state: String
    }
    struct Request: Codable, Sendable {
        /// When the request ended, in seconds since 1970.
        var at: Int64
        var path: String
        var model: String?
        var node: String?
        var status: Int
        var tries: Int
        var milliseconds: Int
    }

    static let path = "/connect/status"

    var url: String
    var pid: Int32
    var federation: String
    /// The node for the next request, or nil if no node is reachable.
    var node: String?
    var login: String
    var nodes: [Node]
    var requests: [Request]
}

/// The HTTP handler for the local address of `meshnode connect`.
final class Connector: HTTPHandler {
    let worker: Worker
    private let relayType: any StreamRelay.Type
    /// The federation as known at startup.
    let federation: KnownFederation
    let tokens: ConnectTokens
    let log = Logger(level: .info, json: false, source: "connect")
    private let currentAddress: Locked<LocalAddress>
    private let files: ConnectFiles
    private let recent = Locked<[ConnectStatus.Request]>([])

    /// Maximum request body size. Bodies are buffered so that they can be resent to another node. A file is not resent, and so passes through.
    private static let maxBodyBytes = 256 << 20
    private static let maxRecentRequests = 10

    init(
        _ address: LocalAddress, _ federation: KnownFederation, _ tokens: ConnectTokens, _ files: ConnectFiles,
        relayType: any StreamRelay.Type, on worker: Worker
    ) {
        self.relayType = relayType
        currentAddress = Locked(address)
        self.federation = federation
        self.tokens = tokens
        self.files = files
        self.worker = worker
    }

    /// Its clients all belong to one user, so nobody's memory needs protecting.
    var service: HTTPService { HTTPService(handler: self, memory: MemoryBudget(bytes: 1 << 40)) }

    var address: LocalAddress {
        get { currentAddress.withLock { $0 } }
        set { currentAddress.withLock { $0 = newValue } }
    }

    func chooser(on context: WorkerContext) -> NodeChooser {
        context.attachment(NodeChooser.self) { NodeChooser(self, context) }
    }

    func save(_ federation: KnownFederation) {
        startThread(name: "nodes") { [files, log] in
            do throws(CommandFailure) { try files.write(encode(federation), to: files.federationFile) } catch {
                log.warnThrottled("nodes", "the list of nodes is kept in memory only: \(error.message)")
            }
        }
    }

    func refused(_ error: TransportError, from address: SocketAddress?) { log.warnThrottled("connection", error.message) }

    func handle(_ exchange: HTTPExchange) async {
        let path = exchange.path
        let dialect: Dialect =
            path.hasPrefix("/v1/messages") || exchange.text(named: "anthropic-version") != nil
            ? .anthropic : path.hasPrefix("/v1/responses") ? .responses : .openAI
        do throws(APIError) {
            try authenticate(exchange)
            if path == ConnectStatus.path {
                let text = try? encode(await status(on: exchange.worker))
                return await exchange.respond(status: 200, contentType: "application/json", body: text ?? "{}")
            }
            // `/v1/keys` is not forwarded, because an API key would be valid beyond this machine.
            let decoded = decodePercent(path.utf8) ?? ".."
            let route = decoded.split(separator: "/").drop { $0 == "v1" }
            guard path.hasPrefix("/v1/"), route.first != "keys", !route.contains("..") else {
                throw APIError(404, code: "not_found", "meshnode connect serves \(address.url)/v1, except /v1/keys")
            }
            if exchange.request.head.method == .get, let refusal = APIError(webSocketOffer: exchange) { throw refusal }
            var body: Range<Int>?
            if route != ["files"] || exchange.request.head.method != .post {
                do throws(HTTPSyntaxError) { body = try await exchange.readBody(limit: Self.maxBodyBytes) } catch {
                    throw APIError(error)
                }
            }
            let request = try ForwardedRequest(
                exchange, body: body, dialect, chooser(on: exchange.worker), tokens, relayType: relayType)
            await request.run()
            let entry = ConnectStatus.Request(
                at: Int64(wallSeconds()), path: String(path.prefix(100)), model: request.model,
                node: request.tried.last?.name, status: exchange.status, tries: request.tried.count,
                milliseconds: Int((exchange.stream.now - exchange.startedAt) / 1_000_000))
            recent.withLock { $0 = [entry] + $0.prefix(Self.maxRecentRequests - 1) }
        } catch { await error.send(exchange, dialect) { _ in } }
    }

    /// Authenticates the client. The key keeps web pages out; the socket owner check keeps out other users who have seen the key.
    private func authenticate(_ exchange: HTTPExchange) throws(APIError) {
        if exchange.attachment == nil {
            guard let client = exchange.stream.remoteAddress, let local = exchange.stream.localAddress,
                !SocketOwner.belongsToOtherUser(client, remote: local)
            else {
                exchange.closesAfter = true
                throw APIError(
                    403, type: "permission_error", code: "other_user",
                    "this port belongs to another user: run meshnode connect")
            }
            exchange.attachment = self
        }
        let keys = [
            exchange.text(.authorization).map { Array($0.utf8.dropFirst(7)) },
            exchange.text(.xAPIKey).map { Array($0.utf8) },
        ]
        guard keys.contains(where: { constantTimeEqual($0 ?? [], Array(address.key.utf8)) }) else {
            throw APIError(
                401, type: "authentication_error", code: "invalid_api_key",
                "this is not the key of meshnode connect: run meshnode setup again, and restart this tool")
        }
    }

    func status(on context: WorkerContext) async -> ConnectStatus {
        let chooser = chooser(on: context)
        await chooser.probeAll()
        let ranked = chooser.ranked
        let nodes = (ranked + chooser.nodes.filter { chooser.exclusion(of: $0) != nil }).map { node in
            ConnectStatus.Node(
                node: node.name, url: node.url, roundTripMilliseconds: node.roundTripSeconds.map { $0 * 1000 },
                state: chooser.exclusion(of: node)
                    ?? (node.rejectsUserUntil > context.loop.now
                        ? "refuses this user" : node.state == .draining ? "draining, starting or disconnected" : "ready"))
        }
        return ConnectStatus(
            url: address.url, pid: getpid(), federation: federation.name, node: ranked.first?.name,
            login: await tokens.summary(for: ranked.first?.url ?? federation.homeURL), nodes: nodes,
            requests: recent.withLock { $0 })
    }
}
