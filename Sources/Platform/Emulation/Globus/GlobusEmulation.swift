import CLinux
import Glibc
import Transport

/// Emulates Globus Auth, Globus Groups and Globus Compute on one address, with real HTTP, real Python processes and fictitious users.
///
/// The `Server` header of every response is "meshnode-globus-emulation". Formats follow the services' SDKs; data that only the hosted services
/// have is omitted.
public enum GlobusEmulation {
    /// Starts the emulation on its own thread.
    ///
    /// - Throws: `.system` if the address cannot be bound or the output file cannot be written.
    public static func start(_ settings: GlobusEmulationSettings) throws(TransportError) -> GlobusEmulationHandle {
        guard let address = SocketAddress(literal: settings.address, port: settings.port) else {
            throw TransportError(.system, "address: found \"\(settings.address)\"; allowed: an IPv4 or IPv6 address")
        }
        var output: Int32 = 2
        if let path = settings.functionOutput {
            output = open(path, O_WRONLY | O_CREAT | O_APPEND | O_CLOEXEC, 0o600)
            guard output >= 0 else {
                throw TransportError(.system, "functionOutput: cannot write \(path): \(String(cString: strerror(errno)))")
            }
        }
        let worker = try Worker(index: 0)
        let socket = try ListeningSocket.bind(address, count: 1)
        let emulation = EmulationContext(settings: settings, worker: worker, startedAt: mesh_monotonic_ns(), output: output)
        let service = HTTPService(handler: GlobusHandler(emulation))
        worker.start()
        Task(executorPreference: worker.loop) { await worker.serve(socket, service) }
        return GlobusEmulationHandle(emulation: emulation, address: socket.address)
    }
}

/// An emulation started by `GlobusEmulation.start`. It runs until `stop`.
public struct GlobusEmulationHandle: Sendable {
    fileprivate let emulation: EmulationContext
    public let address: SocketAddress

    /// Stops the emulation. On return, connections are closed and all Python processes and their children have exited.
    public func stop() async {
        let emulation = emulation
        await emulation.worker.drain()
        await emulation.worker.run { context in
            GlobusServer.of(context, emulation).compute.end()
            context.attachment(InFlightStreams.self) { InFlightStreams() }.closeAll()
        }
        while await emulation.worker.run({
            GlobusServer.of($0, emulation).compute.endpoints.values.contains { $0.running > 0 }
        }) {
            await Task.yield()
        }
        emulation.worker.stop()
        if emulation.output > 2 { close(emulation.output) }
    }

    /// A blocking `stop`, for callers outside a task.
    public func stopAndWait() {
        let ended = CompletionLatch()
        Task {
            await stop()
            ended.signal()
        }
        ended.wait()
    }
}

/// Lets a thread wait for a task.
private final class CompletionLatch: Sendable {
    private let pipe: (reading: Int32, writing: Int32)

    init() {
        var ends: [Int32] = [-1, -1]
        _ = Glibc.pipe(&ends)
        pipe = (ends[0], ends[1])
    }

    func signal() { close(pipe.writing) }

    func wait() {
        var byte: UInt8 = 0
        while Glibc.read(pipe.reading, &byte, 1) < 0, errno == EINTR {}
        close(pipe.reading)
    }
}
