import API
import APITypes
import Base
import CLinux
import Configuration
import Gossip
import Membership
import NodeCore
import OperatingSystem
import Routing
import Transport
import Trust

/// Finds nodes at new addresses, and gets certificates for those.
extension TrustService {
    private static let callSeconds = 3.0

    // MARK: This node's address

    /// The address that has taken the place of a lost one, if there is one.
    nonisolated var newOwnAddress: [String] { [addressChange.current?.current?.host].compactMap(\.self) }

    /// Has the certificate renewed if it lacks this node's new address.
    func followOwnAddress() {
        guard let address = addressChange.current?.current else { return }
        if !isAlone, addressRenewal.isSettled(at: address, now: mesh_monotonic_ns()) {
            separation.withLock { $0.knownToOthersAt = address }
        }
        guard !trust.current.certificate.addresses.contains(address.host), !renewal.isInFlight,
            issuer != nil || !liveAuthorities.isEmpty, addressRenewal.takeTurn(for: address, now: mesh_monotonic_ns())
        else { return }
        renewal.nextAttemptAt = 0
    }

    // MARK: Other nodes' addresses

    /// The numeric address that a peer advertises, if it answers there and no other site does.
    nonisolated func provenAddress(of node: NodeID, missingFrom certificate: Certificate) async -> [String] {
        let view = meshState.view.mesh
        guard let identity = view[node]?.identity, identity.via == nil, let host = HostAndPort(meshURL: identity.mesh)?.host,
            HostAndPort.isAddress(host), !SharedNames.isLoopback(host), !certificate.addresses.contains(host),
            !view.hasAddress(host, outside: node.site)
        else { return [] }
        return await answersCall(node, at: identity.mesh) ? [host] : []
    }

    /// Whether a node is alive by what this one hears of it, or answers a call.
    nonisolated func isPresent(_ node: NodeID) async -> Bool {
        // A node that has just started has not heard of anybody.
        while !hasReceivedRevocations { try? await Task.sleep(for: .milliseconds(100)) }
        guard let known = meshState.view.mesh[node], let identity = known.identity else { return false }
        return known.state == .alive ? true : await answersCall(node, at: identity.mesh)
    }

    /// Any response will do, since the handshake proves who gives it.
    private nonisolated func answersCall(_ node: NodeID, at address: String) async -> Bool {
        let response = try? await mesh.post(
            StatementExchange.path, to: node, at: address, body: [], limit: 4096, seconds: Self.callSeconds)
        return response != nil
    }

    /// Takes the address that a node gives for itself, unless gossip with it works.
    func learn(_ address: HostAndPort, of node: NodeID) async {
        guard meshState.view.mesh[node]?.state != .alive else { return }
        await learn(address, from: node.description)
    }

    /// The address is not trusted: the node there must still authenticate with its certificate.
    func learn(_ address: HostAndPort, from source: String) async {
        guard separation.withLock({ $0.learn(address, from: source) }) else { return }
        await mesh.addSeed(address)
        if hasExpired { renewal.nextAttemptAt = 0 }
    }

    /// Calls a node at an address that the operator has given, which tells it this node's address too.
    func reach(_ address: HostAndPort) async throws(APIError) {
        if case .failure(let failure) = await recover(at: address, request: nil) {
            throw APIError(
                502, type: "server_error", code: "not_reached",
                "no node of the federation accepts this one at \(failure); check the address, and that the node there runs")
        }
        await learn(address, from: "operator")
        await mesh.addSeed(address)
    }
}

/// When a node asks for a certificate with its new address. The authority must first have heard of that.
struct AddressRenewal {
    private static let pausesSeconds: [UInt64] = [1, 5, 15, 60, 600]
    /// For so long after a move, peers may be alive only in this node's memory.
    private static let settlingNanoseconds: UInt64 = 30_000_000_000

    private var address: HostAndPort?
    private var attempts = 0
    /// Monotonic nanoseconds.
    private var movedAt: UInt64 = 0
    private var lastAttemptAt: UInt64 = 0

    mutating func isSettled(at current: HostAndPort, now: UInt64) -> Bool {
        follow(current, now: now)
        return now >= movedAt + Self.settlingNanoseconds
    }

    mutating func takeTurn(for current: HostAndPort, now: UInt64) -> Bool {
        follow(current, now: now)
        guard attempts < Self.pausesSeconds.count, now >= lastAttemptAt + Self.pausesSeconds[attempts] * 1_000_000_000 else {
            return false
        }
        attempts += 1
        lastAttemptAt = now
        return true
    }

    private mutating func follow(_ current: HostAndPort, now: UInt64) {
        guard current != address else { return }
        address = current
        attempts = 0
        movedAt = now
        lastAttemptAt = now
    }
}

extension MeshView {
    /// Whether a node of another site uses this host name or public address, in which case no certificate may be issued for it.
    func hasAddress(_ name: String, outside site: String) -> Bool {
        guard !SharedNames.contains(name) else { return false }
        return nodes.contains { node in
            guard node.id.site != site, let identity = node.identity else { return false }
            let hosts = [HostAndPort(meshURL: identity.mesh)?.host, WebAddress(identity.api)?.host]
            return hosts.contains { $0?.lowercased() == name }
        }
    }
}
