import Glibc
import Gossip
import Synchronization
import Testing

@testable import API
@testable import Backends
@testable import OperatingSystem
@testable import Routing
@testable import Transport

/// A node's API port on real sockets, with callbacks that the test makes itself.
struct CallbackNode {
    let workers: [Worker]
    let client: Worker
    let upstream: Upstream
    let callbacks = CallbackTable()
    static let secret = "an internal secret of the site"

    /// - Parameter edit: changes how the API identifies callers.
    init(
        callbackTimeout: UInt64 = 30_000_000_000, authenticator: any Authenticator = StaticTokens([:]),
        _ edit: (inout NodeAPI.Identification) -> Void = { _ in }
    ) async throws {
        workers = [try Worker(index: 0), try Worker(index: 1)]
        client = try Worker(index: 0)
        let state = MeshState(me: NodeID(site: "a", node: "a1"), seed: 1)
        let path = RequestPath(state, recorder: RequestRecorder(state))
        var identification = NodeAPI.Identification(authenticator: authenticator)
        edit(&identification)
        let api = NodeAPI(
            NodeAPI.Settings(federation: "test", software: "0", apiURL: "", bodyLimit: 1 << 20, data: .none), identification,
            path: path, memory: MemoryBudget(bytes: 1 << 20), log: Logger(level: .error, json: false, source: "test"))
        var registry = Registry()
        api.register(in: &registry)
        CallbackRoutes(
            callbacks: callbacks, counters: api.callbackCounters, timeout: callbackTimeout,
            internalSecret: Array(Self.secret.utf8)
        ).register(in: &registry)
        let socket = try ListeningSocket.bind(SocketAddress(bytes: [127, 0, 0, 1], port: 0), count: 2)
        let service = HTTPService(handler: APIServer(api, registry))
        for worker in workers {
            worker.start()
            await worker.serve(socket, service)
        }
        client.start()
        upstream = Upstream(target: HostAndPort(host: "127.0.0.1", port: socket.address.port), tls: nil)
    }

    func stop() { for worker in workers + [client] { worker.stop() } }

    /// One request on a connection of its own; returns the response's status and body, or the error's code.
    ///
    /// - Parameter chunks: nil: `body` goes with its length; otherwise each is sent as a chunk, and the last chunk only if `isEnded`.
    func post(
        _ path: String, method: StaticString = "POST", fields: [(StaticString, String)], body: [UInt8] = [],
        chunks: [[UInt8]]? = nil, isEnded: Bool = true
    ) async -> String {
        let upstream = upstream
        return await client.run { context in
            do throws(TransportError) {
                let deadline = context.loop.now + 30_000_000_000
                let connection = try await context.pool.acquire(upstream, fresh: true, for: nil, deadline: deadline)
                defer { connection.stream.close() }
                connection.startRequest(method, path)
                for (name, value) in fields { connection.field(name, value) }
                if let chunks {
                    connection.field("Transfer-Encoding", "chunked")
                    connection.endFields()
                    for chunk in chunks {
                        connection.stream.output.append(hexadecimal: chunk.count)
                        connection.stream.output.append("\r\n")
                        connection.stream.output.append(chunk)
                        connection.stream.output.append("\r\n")
                    }
                    if isEnded { connection.stream.output.append("0\r\n\r\n") }
                } else {
                    connection.field("Content-Length", body.count)
                    connection.endFields()
                    connection.stream.output.append(body)
                }
                try await connection.stream.flush()
                if chunks != nil, !isEnded { return "left" }
                let status = try await connection.readHead(deadline: deadline)
                var text = "\(status) "
                while let part = try await connection.nextBodyPart(deadline: deadline) {
                    text += String(decoding: part, as: UTF8.self)
                }
                return text
            } catch { return "\(error.code)" }
        }
    }

    /// The callback's response as a client reads it: `status body`, followed by the error code if it failed.
    func response(_ callback: Callback) async -> String {
        await workers[1].run { context in
            // A channel is read on behalf of a client's connection: any open one will do.
            var pair: [Int32] = [0, 0]
            guard socketpair(AF_UNIX, Int32(SOCK_STREAM.rawValue), 0, &pair) == 0,
                let stream = Stream(descriptor: pair[0], loop: context.loop)
            else { return "no socket" }
            defer {
                stream.close()
                close(pair[1])
            }
            let client = RequestCancellation(loop: context.loop)
            stream.receiver = client
            var text = ""
            do throws(TransportError) {
                let deadline = context.loop.now + 30_000_000_000
                let head = try await callback.response.head(for: client, deadline: deadline)
                text = "\(head.status) "
                var buffer = ByteBuffer()
                while try await callback.response.take(into: &buffer, for: client, deadline: deadline) {
                    text += String(decoding: buffer.readable, as: UTF8.self)
                    buffer.removeAll()
                }
            } catch { text += "<\(error.code)>" }
            return text
        }
    }
}

extension CallbackTable {
    func make() -> Callback { make(at: "endpoint", fields: "model=m") { _ in } }
}
