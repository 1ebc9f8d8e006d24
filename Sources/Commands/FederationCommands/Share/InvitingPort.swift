import ClientCommands
import CommandLine
import Configuration
import Membership
import NodeFolder
import OperatingSystem
import Transport
import Trust

/// The mesh port of a node of `share` that invites a site. It begins on loopback, where no guest reaches it.
struct InvitingPort {
    private let invocation: Invocation
    private let path: String
    /// Where the port will be reached once it is open; nil if it needs no opening.
    let newAddress: HostAndPort?

    /// Nil unless the node at the URL is this user's node of `share`, and an authority.
    init?(_ invocation: Invocation, at url: String) throws(CommandFailure) {
        guard let node = LocalNode.shared, node.address.matches(url) else { return nil }
        path = node.folder.configurationFile
        let configuration = try ConfigurationLoader.load(path)
        let given = invocation.text(.inviteAddress).flatMap { HostAndPort($0) }
        guard configuration.trust.issuer != nil, !SharedNames.isLoopback(given?.host ?? "") else { return nil }
        self.invocation = invocation
        guard MeshPortOpening.isClosed(configuration) else {
            newAddress = nil
            return
        }
        // Another lab may not know this machine's name.
        guard let host = given?.host ?? MachineNames.all.first(where: HostAndPort.isAddress) else {
            throw CommandFailure(
                exitCode: 1,
                message:
                    "this machine has no address on a network, so no other could join: connect it, or name one with --address HOST:PORT"
            )
        }
        newAddress = given ?? HostAndPort(host: host, port: MeshPortOpening.port(of: configuration))
    }

    /// Opens the port if necessary, and tries the invitation's address as the guest will.
    func open(for token: InviteToken, checks: any NodeChecks) throws(CommandFailure) {
        var isReloaded = true
        if let newAddress {
            var change = try NodeFileChange(invocation, path: path, checks: checks)
            try MeshPortOpening.open(in: &change, at: newAddress)
            // Standard output is for the invitation alone.
            isReloaded = try change.commit(print: { _ in }) != .saved
            Output.note("opening the mesh port at \(newAddress), for invited sites only: a firewall must let them reach it")
        }
        let stillClosed = CommandFailure(
            exitCode: 1, message: "the running node's mesh port is still on loopback: restart the node, and run this again")
        guard let address = HostAndPort(token.address), !SharedNames.isLoopback(address.host) else { throw stillClosed }
        do throws(JoinFailure) { try JoinClient.probe(token) } catch {
            guard isReloaded else { throw stillClosed }
            // An address that a router forwards often cannot be reached from the inside.
            guard SharedNames.contains(address.host), invocation.text(.inviteAddress) == nil else {
                return Output.note("warning: tried from this machine, the invitation does not work: \(error.message)")
            }
            throw CommandFailure(
                exitCode: 1,
                message: "\(error.message). If this machine's address has changed, correct advertise.mesh in \(path), "
                    + "and restart the node. If guests do reach it there, add --address \(address)")
        }
    }
}
