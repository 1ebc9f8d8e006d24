import CLinux
import Glibc

/// What TCP knows about whether the other host is still there.
extension Stream {
    /// A host that has answered nothing for this long is taken for lost, in milliseconds. It outlasts a break of two seconds that begins just
    /// before a probe.
    static let lostAfterMilliseconds = 8000

    /// Makes TCP probe a silent peer after 3 s and then every second, or returns to the slow probes that only keep firewalls open.
    func setProbing(_ isOn: Bool) {
        guard isOn != isProbing, isOpen else { return }
        isProbing = isOn
        setKeepAlive(descriptor, isUrgent: isOn)
    }

    /// How long the peer's TCP has been silent although it owes an acknowledgment, in milliseconds. A peer that only reads slowly owes none.
    var unansweredMilliseconds: Int { Int(mesh_unanswered_ms(descriptor)) }

    /// Whether bytes have arrived that the owner has not read yet.
    var hasUnreadBytes: Bool { mesh_unread(descriptor) > 0 }

    /// Fails the stream, so that closing it sends a reset. Otherwise the kernel would still deliver an unsent request once the link is back.
    func abandon(_ error: TransportError) {
        var linger = linger(l_onoff: 1, l_linger: 0)
        setsockopt(descriptor, SOL_SOCKET, SO_LINGER, &linger, socklen_t(MemoryLayout.size(ofValue: linger)))
        fail(error)
    }

    /// Drops the connection if sent data stays unacknowledged this long, as when a firewall drops its state or the host is down.
    public func setTCPUserTimeout(milliseconds: Int32) {
        _ = mesh_setsockopt(descriptor, Int32(IPPROTO_TCP), TCP_USER_TIMEOUT, milliseconds)
    }

    /// Waits until the peer's TCP has acknowledged all that was flushed, for `writeTimeout` at most.
    public func waitAcknowledged() async throws(TransportError) {
        let (alarm, deadline) = (Alarm(loop: loop), loop.now &+ writeTimeout)
        while true {
            try checkOpen()
            if mesh_unacknowledged(descriptor) == 0 { return }
            if peerHungUp { throw .connectionLost }
            guard loop.now < deadline else {
                throw TransportError(.timedOut, "nothing was acknowledged for \(writeTimeout / 1_000_000_000) s")
            }
            await alarm.sleep(nanoseconds: 10_000_000)
        }
    }
}

func setKeepAlive(_ descriptor: Int32, isUrgent: Bool) {
    _ = mesh_setsockopt(descriptor, SOL_SOCKET, SO_KEEPALIVE, 1)
    _ = mesh_setsockopt(descriptor, Int32(IPPROTO_TCP), TCP_KEEPINTVL, isUrgent ? 1 : 10)
    _ = mesh_setsockopt(descriptor, Int32(IPPROTO_TCP), TCP_KEEPIDLE, isUrgent ? 3 : 25)
}
