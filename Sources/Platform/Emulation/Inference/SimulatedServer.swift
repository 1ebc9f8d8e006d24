import Transport

/// A simulated OpenAI-compatible inference server for demonstrations and tests: real HTTP and timing, synthetic text.
///
/// Every text begins with "[simulated]", every response has the `system_fingerprint` "simulated by meshnode", and the model is owned by
/// "meshnode-simulation". Routes, errors and metrics follow vLLM.
public enum SimulatedServer {
    /// Runs a server on the calling thread forever.
    ///
    /// - Parameter ready: called with the bound address once the server listens.
    /// - Throws: `.system` if a setting is out of range or the address cannot be bound.
    public static func run(
        _ settings: SimulatedServerSettings, ready: @Sendable (SocketAddress) -> Void
    ) throws(TransportError) {
        let (worker, address) = try prepare(settings)
        ready(address)
        worker.loop.run()
    }

    /// Starts a server on a thread of its own.
    ///
    /// - Throws: as `run`.
    public static func start(_ settings: SimulatedServerSettings) throws(TransportError) -> SimulatedServerHandle {
        let (worker, address) = try prepare(settings)
        worker.start()
        return SimulatedServerHandle(worker: worker, address: address)
    }

    /// All state is confined to one event loop, so the slots and their queue need no locks.
    private static func prepare(_ settings: SimulatedServerSettings) throws(TransportError) -> (Worker, SocketAddress) {
        let address = try settings.validated()
        let worker = try Worker(index: 0)
        let socket = try ListeningSocket.bind(address, count: 1)
        let service = HTTPService(handler: InferenceHandler(settings: settings, startedAt: worker.loop.now))
        Task(executorPreference: worker.loop) { await worker.serve(socket, service) }
        return (worker, socket.address)
    }
}

/// A server started by `SimulatedServer.start`. It runs until `stop`.
public struct SimulatedServerHandle: Sendable {
    fileprivate let worker: Worker
    public let address: SocketAddress

    /// Stops the server as a crash would: it stops listening and aborts in-flight requests.
    public func stop() async {
        await worker.drain()
        await worker.run { $0.attachment(InFlightStreams.self) { InFlightStreams() }.closeAll() }
        // Connection tasks need the loop in order to finish. Do not wait for lingering connections, which take a second.
        var turns = 1000
        while turns > 0, await worker.openConnections > 0 {
            turns -= 1
            await Task.yield()
        }
        worker.stop()
    }
}

/// How a simulated inference server behaves.
public struct SimulatedServerSettings: Sendable, Equatable {
    /// The model's initial state, named as in the catalog.
    public enum InitialState: String, Sendable, CaseIterable {
        /// Serves requests once `startupSeconds` have passed.
        case running
        /// `/health` returns 503 until `startupSeconds` have passed, or forever if that is 0.
        case starting
        /// Like `starting`, but `/health` reports "queued".
        case queued
        /// The server is healthy but lists no model.
        case stopped
        /// Every route returns 500.
        case failed
        /// Connections are closed without a response.
        case offline
        /// Like `stopped`, but `/health` reports "maintenance".
        case maintenance
    }

    /// The IP address to listen on.
    public var address = "127.0.0.1"
    /// The port to listen on; 0 lets the kernel choose.
    public var port: UInt16 = 0
    /// The only model that the server serves.
    public var model: String
    public var initialState = InitialState.running
    /// Time from acquiring a slot to the first token.
    public var timeToFirstTokenSeconds = 0.2
    /// The generation rate of one request after its first token.
    public var tokensPerSecond = 50.0
    /// Maximum concurrent requests. Further requests wait in a FIFO queue.
    public var slots = 8
    /// Time from startup until the server accepts requests.
    public var startupSeconds = 0.0
    /// The fraction of requests that fail, from 0 to 1. They get a 500, except that about half of the failing streams abort midway.
    public var failureRate = 0.0
    /// The context length: prompt and completion tokens together.
    public var contextTokens = 8192
    /// Determines which requests fail. It does not affect the text, so two servers of one model agree.
    public var seed: UInt64 = 0

    public init(model: String) { self.model = model }

    /// Validates the settings and returns the address to listen on.
    ///
    /// - Throws: `.system` with a one-line message that names the invalid setting and its allowed values.
    func validated() throws(TransportError) -> SocketAddress {
        guard let address = SocketAddress(literal: address, port: port) else {
            throw TransportError(.system, "address: found \"\(address)\"; allowed: an IPv4 or IPv6 address")
        }
        let checks: [(Bool, String)] = [
            ((1...1024).contains(model.utf8.count), "model: allowed: 1 to 1024 bytes"),
            ((0...3600).contains(timeToFirstTokenSeconds), "timeToFirstTokenSeconds: allowed: 0 to 3600"),
            ((0.1...1_000_000).contains(tokensPerSecond), "tokensPerSecond: allowed: 0.1 to 1000000"),
            ((1...100_000).contains(slots), "slots: allowed: 1 to 100000"),
            ((0...86_400).contains(startupSeconds), "startupSeconds: allowed: 0 to 86400"),
            ((0...1).contains(failureRate), "failureRate: allowed: 0 to 1"),
            ((1...1_000_000_000).contains(contextTokens), "contextTokens: allowed: 1 to 1000000000"),
        ]
        for (isValid, message) in checks where !isValid { throw TransportError(.system, message) }
        return address
    }
}
