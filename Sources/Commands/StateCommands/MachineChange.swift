import Configuration
import NodeFolder
import OperatingSystem
import Transport
import Trust

/// Gives a restored node this machine's addresses in place of its former machine's. A name that leads here stays.
struct MachineChange {
    private let formerNames: [String]
    private let configuration: NodeConfiguration

    init(from formerNames: [String], _ configuration: NodeConfiguration) {
        self.formerNames = formerNames
        self.configuration = configuration
    }

    /// - Returns: what the operator has to know.
    func apply(to editor: inout NodeFileEditor) throws(CommandFailure) -> [String] {
        var notes = try moveListener("api", configuration.listen.api, &editor)
        notes += try moveListener("mesh", configuration.listen.mesh, &editor)
        notes += try advertiseAPI(&editor)
        notes += try advertiseMeshPort(&editor)
        return notes
    }

    private func advertiseAPI(_ editor: inout NodeFileEditor) throws(CommandFailure) -> [String] {
        let former = configuration.apiURL
        let listen = configuration.listen.api
        guard let url = WebAddress(former), !MachineNames.leadsHere(url.host) else { return [] }
        guard let file = configuration.tls?.issuer?.certificateFile else {
            return ["its users call \(former): make sure that this leads to this machine"]
        }
        guard let name = successor(of: url.host, listen), try certify(name, in: file) else {
            return ["its users call \(former): make that lead to this machine, or run meshnode hostname NAME"]
        }
        let new = "https://\(HostAndPort(host: name, port: url.port))"
        try editor.set("api", of: "advertise", to: Quoting.json(new))
        let advice =
            HostAndPort.isAddress(url.host)
            ? "Tell those who use \(url.host)" : "Its users need change nothing if you make \(url.host) lead to this machine"
        return ["the node is now at \(new), whose certificate is on the page. \(advice)"]
    }

    private func advertiseMeshPort(_ editor: inout NodeFileEditor) throws(CommandFailure) -> [String] {
        let listen = configuration.listen.mesh
        let former = configuration.advertise.mesh ?? "https://\(listen)"
        guard let url = WebAddress(former), !MachineNames.leadsHere(url.host) else { return [] }
        guard let name = successor(of: url.host, listen) else {
            return ["other nodes call \(former): make that lead to this machine, or change advertise.mesh"]
        }
        let new = HostAndPort(host: name, port: url.port)
        try editor.set("mesh", of: "advertise", to: Quoting.json("https://\(new)"))
        return ["other nodes now reach it at \(new): tell the sites that have \(url.host) in their seeds or gateways"]
    }

    /// A port on an address that this machine lacks moves to this machine's.
    private func moveListener(_ port: String, _ listen: ListenAddress, _ editor: inout NodeFileEditor)
        throws(CommandFailure) -> [String]
    {
        guard !listen.isLoopback, !listen.isWildcard, !MachineNames.leadsHere(listen.address) else { return [] }
        let new = ListenAddress(address: MachineNames.address ?? ListenAddress.loopback.address, port: listen.port)
        try editor.set(port, of: "listen", to: Quoting.json(new.description))
        return ["listen.\(port) was \(listen), and is now \(new)"]
    }

    /// This machine's address or name for the former machine's. Nil for an alias or a proxy, which its owner can point here.
    private func successor(of host: String, _ listen: ListenAddress) -> String? {
        guard formerNames.contains(host) || host == listen.address else { return nil }
        return HostAndPort.isAddress(host) ? MachineNames.address : MachineNames.all.first
    }

    /// - Returns: whether the API has a root for the name now.
    private func certify(_ name: String, in file: String) throws(CommandFailure) -> Bool {
        guard let authority = try orFail({ try configuration.tls?.authority() }) else { return false }
        if authority.covers(name) { return true }
        guard authority.scopes.first?.root != nil, authority.scopes.flatMap(\.names).count < APIAuthority.maxNames else {
            return false
        }
        _ = try authority.addRoot(for: name, to: file)
        return true
    }
}
