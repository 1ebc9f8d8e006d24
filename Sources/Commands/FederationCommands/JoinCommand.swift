import Base
import ClientCommands
import CommandLine
import Configuration
import Glibc
import Membership
import NodeFolder
import OperatingSystem
import Transport
import Trust

/// `meshnode federation join`: makes this machine a node of a federation.
package enum JoinCommand {
    package static func run(_ invocation: Invocation) throws(CommandFailure) {
        switch (invocation.text(.requestOut), invocation.text(.certificateIn)) {
        case (nil, nil): try join(invocation)
        case (let file?, nil): try writeRequest(file, invocation)
        case (nil, let file?): try installCertificate(file, invocation)
        case (.some, .some):
            throw CommandFailure(exitCode: 2, message: "--csr-out comes first, --cert-in after the request is signed")
        }
    }

    private static func join(_ invocation: Invocation) throws(CommandFailure) {
        let text = try tokenText(invocation)
        let token = try orFail(exitCode: 2) { try InviteToken(text) }
        let target = try JoinTarget(invocation, federation: token.federation, site: token.site)
        let folder = target.folder
        let expiredID = (try? Certificate(pemFile: folder.certificateFile)).flatMap {
            $0.notAfter <= PeerGate.now ? try? SPIFFEID(of: $0) : nil
        }
        let rejoiningNode = expiredID.flatMap { $0.federation == token.federation && $0.site == token.site ? $0.node : nil }
        guard !folder.isComplete || rejoiningNode != nil || target.move != nil else {
            throw CommandFailure(
                exitCode: 1,
                message:
                    "\(folder.configurationFile) already exists: start it with \(folder.startCommand). To regenerate it, "
                    + "for example with --server, move it away and run this again")
        }
        let node = if let rejoiningNode { rejoiningNode } else { try target.nodeName(invocation) }
        // A repeated join gets the first attempt's certificate, and the same command must complete it even if the machine's name has changed.
        let acceptsEarlierName =
            rejoiningNode == nil && invocation.text(.nodeName) == nil && access(folder.keyFile, F_OK) == 0
        // Validate first, so that a command-line error does not use up the invitation.
        _ = try NodeAddresses(invocation, local: "127.0.0.1")
        try target.move?.check(as: FullNodeName(federation: token.federation, site: token.site, node: node))
        let detected =
            target.move == nil ? try DetectedServices.probeMachine(servers: invocation.list(.server)) : DetectedServices()
        let proxy = target.move?.previous.proxy ?? ProxyConfiguration.fromEnvironment()
        let outcome: JoinClient.Outcome
        do {
            let key = try folder.key()
            let request = try CertificateRequest(
                key: key, id: try SPIFFEID(federation: token.federation, site: token.site, node: node))
            let client = JoinClient(
                token: token, request: request, node: node, acceptsEarlierName: acceptsEarlierName,
                names: NodeAddresses.names(invocation), proxy: try proxy?.httpProxy())
            outcome = try client.run()
            try folder.write(outcome.response, outcome.ledger, statementsFile: target.statementsFile)
        } catch let error as JoinFailure {
            throw CommandFailure(
                exitCode: 1, message: error.message + (error.isRetryable ? "; the same command tries again" : ""))
        } catch { throw CommandFailure(exitCode: 1, message: "\(error)") }
        let response = outcome.response.withNamedSeed
        if let move = target.move {
            return try move.finish(response, local: outcome.localAddress, statementsFile: target.statementsFile)
        }
        guard !folder.isComplete else {
            try finishReplacing(folder, isTakenUp: true)
            return announce(token.address, to: folder, invocation)
        }
        try NodeSetup(
            folder: folder, response: response,
            addresses: try NodeAddresses(invocation, local: outcome.localAddress),
            detected: detected, relays: invocation.list(.carrier) ?? [], proxy: proxy,
            offersModels: invocation.flag(.offerModels)
        ).finish(invocation)
    }

    /// - Parameter isTakenUp: whether the old certificate has expired, so that a running node looks for a new one.
    private static func finishReplacing(_ folder: JoinFolder, isTakenUp: Bool) throws(CommandFailure) {
        try PackagedService.transferOwnership(folder)
        let next = isTakenUp ? "the node keeps its settings and data, and needs no restart" : "restart the node"
        Output.write("\(folder.certificateFile) is replaced; \(next)\n")
    }

    /// The authority may have moved since the node last heard of it. If this fails, `meshnode federation reach` does the same.
    private static func announce(_ address: String, to folder: JoinFolder, _ invocation: Invocation) {
        let path = folder.configurationFile
        guard let configuration = try? ConfigurationLoader.read(path),
            !configuration.seeds.map(\.description).contains(address)
        else { return }
        if let client = RunningNode(configuration, path: path, invocation)?.client {
            // The authority refuses the old certificate, which the node has for another moment.
            _ = Blocking.wait(seconds: 5) { (try? client.post("/mesh/federation/reach", ["address": address])) != nil }
        } else if var editor = try? NodeFileEditor(locking: path) {
            try? editor.put(Quoting.json(address), at: nil, inList: "seeds")
            try? editor.save()
        }
    }

    private static func tokenText(_ invocation: Invocation) throws(CommandFailure) -> String {
        guard let argument = invocation.positional(CommandSpecification.invitation) else {
            throw CommandFailure(
                exitCode: 2, message: "federation join: TOKEN is missing: \(CommandSpecification.invitation.summary)")
        }
        guard argument == "-" else { return argument }
        let bytes = StandardInput.read(atMost: InviteToken.maximumCharacters * 2)
        return try orFail(exitCode: 2) { try TextDecoder.text(of: bytes, from: "standard input") }
    }

    // MARK: Manual signing

    /// Generates the key and a certificate request for an offline issuer.
    private static func writeRequest(_ file: String, _ invocation: Invocation) throws(CommandFailure) {
        guard let site = invocation.text(.joiningSite), let federation = invocation.text(.joiningFederation) else {
            throw CommandFailure(exitCode: 2, message: "--csr-out needs --federation NAME and --site SITE")
        }
        let target = try JoinTarget(invocation, federation: federation, site: site)
        let (folder, node) = (target.folder, try target.nodeName(invocation))
        try orFail {
            let id = try SPIFFEID(federation: federation, site: site, node: node)
            let names = NodeAddresses.names(invocation)
            let request = try CertificateRequest(
                key: try folder.key(), id: id, dnsNames: names.filter { !HostAndPort.isAddress($0) },
                addresses: names.filter { HostAndPort.isAddress($0) })
            try FileArgument.write(file, request.pem)
        }
        Output.note(
            "key created in \(folder.path); have \(file) signed: meshnode federation sign \(file) --site \(site) --node \(node) "
                + "--directory FEDERATION; then: meshnode federation join --cert-in ANSWER --directory \(folder.path)")
    }

    /// Installs a manually signed certificate, for a new or an existing node.
    private static func installCertificate(_ file: String, _ invocation: Invocation) throws(CommandFailure) {
        let response = try orFail(exitCode: 2) {
            let bytes = try FileArgument.read(file, maxInputBytes: JoinResponse.maximumBytes)
            guard let decoded = JSONCoding.decode(JoinResponse.self, bytes), Names.isLabel(decoded.site),
                Names.isFederation(decoded.federation),
                !decoded.roots.isEmpty
            else {
                throw TrustError(.malformedEncoding, "\(file) is not what meshnode federation sign writes")
            }
            return decoded
        }
        let target = try JoinTarget(invocation, federation: response.federation, site: response.site)
        let folder = target.folder
        do {
            guard access(folder.keyFile, F_OK) == 0 else {
                throw CommandFailure(exitCode: 1, message: "\(folder.keyFile) does not exist: run join --csr-out first")
            }
            let key = try PrivateKey(pemFile: folder.keyFile)
            let root = try root(of: response, invocation)
            let ledger = TrustLedger(federation: response.federation, roots: [root])
            let token = try InviteToken(
                root: root, federation: response.federation, site: response.site, authority: (response.site, response.node),
                address: "by-hand:1")
            try JoinCheck(token: token).validate(response, ledger, key: try key.publicKey())
            try folder.write(response, ledger, statementsFile: target.statementsFile)
        } catch let error as JoinFailure {
            throw CommandFailure(exitCode: 1, message: error.message)
        } catch let error as CommandFailure { throw error } catch {
            throw CommandFailure(exitCode: 1, message: "\(error)")
        }
        if let move = target.move {
            return try move.finish(response, local: NodeAddresses.outboundAddress, statementsFile: target.statementsFile)
        }
        guard !folder.isComplete else { return try finishReplacing(folder, isTakenUp: false) }
        try NodeSetup(
            folder: folder, response: response,
            addresses: try NodeAddresses(invocation, local: NodeAddresses.outboundAddress),
            detected: try DetectedServices.probeMachine(servers: invocation.list(.server)),
            relays: invocation.list(.carrier) ?? [],
            proxy: ProxyConfiguration.fromEnvironment(), offersModels: invocation.flag(.offerModels)
        ).finish(invocation)
    }

    /// Returns the root to trust: the one that matches `--pin`, or else the first, whose fingerprint is printed for comparison.
    private static func root(of response: JoinResponse, _ invocation: Invocation) throws -> Certificate {
        let roots = try EncodedCertificates.decode(response.roots, atMost: JoinResponse.maxRoots)
        if let pin = invocation.text(.pin) {
            let fingerprint = pin.lowercased().filter { $0 != ":" }
            guard let found = roots.first(where: { Digest.hex($0.thumbprint) == fingerprint }) else {
                throw CommandFailure(
                    exitCode: 1, message: "the signed certificate does not chain to the root that --pin names")
            }
            return found
        }
        guard let first = roots.first else {
            throw CommandFailure(exitCode: 2, message: "the signed file contains no root certificate")
        }
        Output.note(
            "the federation's root is \(Digest.hex(first.thumbprint)) (SHA-256): compare it with what its operator tells you"
        )
        return first
    }
}

extension JoinFolder {
    /// Writes the node's certificate, trusted roots and statements.
    ///
    /// - Parameters:
    ///   - ledger: the verified roots and statements.
    ///   - statementsFile: by default, the one that a node in this folder reads.
    func write(_ response: JoinResponse, _ ledger: TrustLedger, statementsFile: String? = nil) throws(TrustError) {
        let chain = try EncodedCertificates.decode(response.certificates, atMost: JoinResponse.maxCertificates)
        guard let leaf = chain.first else { throw TrustError(.unusableCertificate, "no certificate was given") }
        let statementsFile = statementsFile ?? self.statementsFile
        try SecretFile.makeDirectory(ConfigurationFile.directory(of: statementsFile))
        try PublicFile.write(rootsFile, ledger.bundle.roots.flatMap(\.pem))
        try PublicFile.write(statementsFile, StatementStore.content(ledger.held.map(\.token)))
        try leaf.write(pemFile: certificateFile, issuers: Array(chain.dropFirst()))
    }
}

extension JoinResponse {
    private static let maxHostNames = 4

    /// With the authority also under its host name, if this machine finds it by that. The name outlasts its address.
    fileprivate var withNamedSeed: JoinResponse {
        guard let seed = seeds.first.flatMap({ HostAndPort($0) }), HostAndPort.isAddress(seed.host),
            !SharedNames.isLoopback(seed.host), seeds.count < Self.maxSeeds
        else { return self }
        let names = (hostNames ?? []).prefix(Self.maxHostNames).filter {
            Names.isFederation($0) && !HostAndPort.isAddress($0)
        }
        guard let name = names.first(where: { MachineNames.addresses(of: $0).contains(seed.host) }) else { return self }
        var response = self
        response.seeds.insert(HostAndPort(host: name, port: seed.port).description, at: 0)
        return response
    }
}
