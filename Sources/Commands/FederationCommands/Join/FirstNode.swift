import ClientCommands
import CommandLine
import Configuration
import Membership
import NodeFolder
import OperatingSystem
import Transport
import Trust

/// Sets up the first node of a federation, which admits the others.
struct FirstNode {
    let authority: FederationAuthority
    /// The federation's folder.
    let directory: String
    let site: String

    func setUp(_ invocation: Invocation) throws(CommandFailure) {
        let folder = JoinFolder(invocation.text(.nodeDirectory) ?? site)
        guard !folder.isComplete else {
            throw CommandFailure(
                exitCode: 1, message: "\(folder.configurationFile) already exists; give another --node-directory")
        }
        let node = try NodeName.of(invocation)
        let local = NodeAddresses.outboundAddress
        let addresses = try NodeAddresses(invocation, local: local)
        let response = try certify(
            node, in: folder, names: NodeAddresses.names(invocation) + [local],
            domains: invocation.list(.vouchedDomain) ?? [])
        try NodeSetup(
            folder: folder, response: response, addresses: addresses,
            detected: try DetectedServices.probeMachine(servers: invocation.list(.server)), relays: [],
            proxy: ProxyConfiguration.fromEnvironment(), isAuthority: true
        ).finish(invocation)
    }

    /// Writes the node's key, its certificate and its copy of the issuer.
    ///
    /// - Parameter domains: those whose users the site may vouch for.
    func certify(_ node: String, in folder: JoinFolder, names: [String], domains: [String], statementsFile: String? = nil)
        throws(CommandFailure)
        -> JoinResponse
    {
        do throws(TrustError) {
            let response = try admit(node, folder, names: names, domains: domains.map { $0.lowercased() })
            let ledger = TrustLedger(federation: authority.federation, roots: [authority.root])
            for statement in response.statements { _ = try? ledger.take(Array(statement.utf8), now: PeerGate.now) }
            try folder.write(response, ledger, statementsFile: statementsFile)
            try copyIssuer(to: folder)
            return response
        } catch { throw CommandFailure(exitCode: 1, message: error.message) }
    }

    private func admit(
        _ node: String, _ folder: JoinFolder, names: [String], domains: [String]
    ) throws(TrustError) -> JoinResponse {
        let externalNames = names.filter { !SharedNames.isLoopback($0) }
        let certificate = try authority.issuer.issue(
            id: try SPIFFEID(federation: authority.federation, site: site, node: node),
            publicKey: try folder.key().publicKey(),
            dnsNames: externalNames.filter { !HostAndPort.isAddress($0) } + ["localhost"],
            addresses: Array(Set(externalNames.filter { HostAndPort.isAddress($0) })).sorted() + ["127.0.0.1", "::1"])
        return try authority.admit(
            Admission(site: site, domains: domains, nodes: 1), node: node, with: certificate, seeds: [])
    }

    /// The node gets its own copy of the issuer, so that the federation's folder can be stored offline.
    private func copyIssuer(to folder: JoinFolder) throws(TrustError) {
        try PublicFile.write(folder.issuerFile, try PublicFile.read(directory + "/issuer.pem"))
        try SecretFile.write(folder.issuerKeyFile, try SecretFile.read(directory + "/issuer.key"))
    }
}

extension FederationAuthority {
    /// Signs a site's admission, and returns all that its node needs to join without asking a registration authority.
    func admit(_ admission: Admission, node: String, with certificate: Certificate, seeds: [String]) throws(TrustError)
        -> JoinResponse
    {
        let statements = [bundle, try issuer.sign(.admission(admission))].compactMap { $0 }
        return JoinResponse(
            federation: federation, site: admission.site, node: node,
            certificates: EncodedCertificates.encode([certificate] + issuer.chain),
            roots: EncodedCertificates.encode([root]), statements: statements.map { String(decoding: $0, as: UTF8.self) },
            seeds: seeds)
    }
}
