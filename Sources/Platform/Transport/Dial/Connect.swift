import CLinux
import Glibc

/// Opens a TCP connection to a host. Name resolution and all connection attempts share the deadline.
public func connect(_ loop: Loop, to target: HostAndPort, deadline: UInt64) async throws(TransportError) -> Stream {
    let waiter = RequestCancellation(loop: loop)
    let addresses = try await Resolver.shared.resolve(target, for: waiter, deadline: deadline)
    if addresses.count == 1 { return try await connect(loop, to: addresses[0], deadline: deadline) }
    return try await connect(toFirstOf: addresses, for: waiter, deadline: deadline)
}

/// Opens a TCP connection.
public func connect(_ loop: Loop, to address: SocketAddress, deadline: UInt64) async throws(TransportError) -> Stream {
    let descriptor = try beginConnecting(to: address)
    guard let stream = Stream(descriptor: descriptor, loop: loop) else { throw .loopIsFull }
    stream.canWrite = false
    let writeTimeout = stream.writeTimeout
    stream.writeTimeout = deadline > loop.now ? deadline - loop.now : 1
    do throws(TransportError) {
        try await stream.waitWritable()
        if let failure = connectFailure(descriptor, address) { throw failure }
    } catch {
        stream.close()
        throw error.code == .timedOut ? TransportError(.timedOut, "connecting to \(address) timed out") : error
    }
    stream.writeTimeout = writeTimeout
    return stream
}

/// Races addresses as in RFC 8305 (Happy Eyeballs): families alternate, and the next attempt starts after 250 ms or when one fails.
func connect(toFirstOf addresses: [SocketAddress], for client: RequestCancellation, deadline: UInt64)
    async throws(TransportError) -> Stream
{
    let loop = client.loop
    var untried = addresses
    var attempts: [ConnectAttempt] = []
    var lastFamily: Int32?
    var failure = TransportError.connectionLost
    defer { for attempt in attempts { attempt.close() } }
    while !untried.isEmpty || !attempts.isEmpty {
        if !untried.isEmpty {
            let address = untried.remove(at: untried.firstIndex { $0.family != lastFamily } ?? 0)
            lastFamily = address.family
            do throws(TransportError) { attempts.append(try ConnectAttempt(to: address, loop: loop)) } catch {
                failure = error
                continue
            }
        }
        let wakeUp = OneShotWaiter()
        for attempt in attempts { attempt.waiter = wakeUp }
        _ = await wakeUp.wait(for: client, deadline: untried.isEmpty ? deadline : min(deadline, loop.now &+ 250_000_000))
        if let reason = client.reason { throw reason }
        while let index = attempts.firstIndex(where: \.isFinished) {
            let attempt = attempts.remove(at: index)
            if let error = connectFailure(attempt.descriptor, attempt.address) {
                failure = error
                attempt.close()
                continue
            }
            loop.remove(attempt)
            guard let stream = Stream(descriptor: attempt.descriptor, loop: loop) else { throw .loopIsFull }
            return stream
        }
        guard loop.now < deadline else {
            throw TransportError(
                .timedOut, "connecting to \(addresses.map(\.description).joined(separator: ", ")) timed out")
        }
    }
    throw failure
}

private final class ConnectAttempt: Source {
    let address: SocketAddress
    var waiter: OneShotWaiter?
    private(set) var isFinished = false
    private let loop: Loop

    init(to address: SocketAddress, loop: Loop) throws(TransportError) {
        self.address = address
        self.loop = loop
        super.init(descriptor: try beginConnecting(to: address))
        guard loop.add(self, events: MESH_EPOLLOUT | MESH_EPOLLET) else {
            Glibc.close(descriptor)
            throw .loopIsFull
        }
    }

    override func ready(_ events: UInt32) {
        isFinished = true
        waiter?.grant()
    }

    func close() {
        loop.remove(self)
        Glibc.close(descriptor)
    }
}

/// - Returns: a socket that becomes writable when the attempt has ended.
private func beginConnecting(to address: SocketAddress) throws(TransportError) -> Int32 {
    let descriptor = openSocket(address.family)
    guard descriptor >= 0 else {
        throw TransportError(.system, "no file descriptor left for a connection: \(systemMessage())")
    }
    guard Descriptors.allowsOutgoing(descriptor) else {
        close(descriptor)
        throw TransportError(.system, "no file descriptor left for a connection: the last ones are reserved")
    }
    guard address.withSockaddr({ Glibc.connect(descriptor, $0, $1) }) == 0 || mesh_errno() == EINPROGRESS else {
        let reason = systemMessage()
        close(descriptor)
        throw TransportError(.connectionLost, "cannot connect to \(address): \(reason)")
    }
    // Firewalls drop idle connections.
    setKeepAlive(descriptor, isUrgent: false)
    return descriptor
}

private func connectFailure(_ descriptor: Int32, _ address: SocketAddress) -> TransportError? {
    let code = mesh_socket_error(descriptor)
    return code == 0 ? nil : TransportError(.connectionLost, "cannot connect to \(address): \(systemMessage(code))")
}

extension TransportError {
    fileprivate static var loopIsFull: TransportError {
        TransportError(.system, "the event loop is not accepting new connections")
    }
}
