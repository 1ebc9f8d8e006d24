import Client
import Configuration
import Federation
import Glibc
import Host
import NodeCore
import Transport
import Trust

/// `meshnode federation join`: makes this machine a node of a federation.
enum JoinCommand {
    static func run(_ invocation: Invocation) throws(CommandFailure) {
        switch (invocation.text(.requestOut), invocation.text(.certificateIn)) {
        case (nil, nil): try join(invocation)
        case (let file?, nil): try request(file, invocation)
        case (nil, let file?): try take(file, invocation)
        case (.some, .some):
            throw CommandFailure(exitCode: 2, message: "--csr-out comes first, --cert-in after the request is signed")
        }
    }

    private static func join(_ invocation: Invocation) throws(CommandFailure) {
        let text = try tokenText(invocation)
        let token = try orFail(exitCode: 2) { try InviteToken(text) }
        let folder = JoinFolder(invocation.text(.joinDirectory) ?? token.site)
        let expired = (try? Certificate(pemFile: folder.certificateFile)).flatMap {
            $0.notAfter <= PeerGate.now ? try? SPIFFEID(of: $0) : nil
        }
        let returning = expired.flatMap { $0.federation == token.federation && $0.site == token.site ? $0.node : nil }
        guard !folder.isComplete || returning != nil else {
            throw CommandFailure(
                exitCode: 1,
                message:
                    "\(folder.configurationFile) already exists: start it with \(folder.startCommand). To regenerate it, "
                    + "for example with --server, move it away and run this again")
        }
        let node = if let returning { returning } else { try NodeName.of(invocation) }
        // A repeated join gets the first attempt's certificate, and the same command must complete it even if the machine's name has changed.
        let acceptsEarlierName = returning == nil && invocation.text(.nodeName) == nil && access(folder.keyFile, F_OK) == 0
        // Validate first, so that a command-line error does not use up the invitation.
        _ = try NodeAddresses(invocation, local: "127.0.0.1")
        let findings = try Findings.probeMachine(servers: invocation.list(.server))
        let proxy = NodeSetup.environmentProxy()
        let outcome: JoinClient.Outcome
        do {
            let key = try folder.key()
            let request = try CertificateRequest(
                key: key, id: try SPIFFEID(federation: token.federation, site: token.site, node: node))
            let client = JoinClient(
                token: token, request: request, node: node, acceptsEarlierName: acceptsEarlierName,
                names: NodeAddresses.names(invocation), proxy: try proxy?.httpProxy())
            outcome = try client.run()
            try folder.write(outcome.answer, outcome.ledger)
        } catch let error as JoinFailure {
            throw CommandFailure(
                exitCode: 1, message: error.message + (error.isRetryable ? "; the same command tries again" : ""))
        } catch { throw CommandFailure(exitCode: 1, message: "\(error)") }
        guard !folder.isComplete else { return try finishReplacing(folder) }
        try NodeSetup(
            folder: folder, answer: outcome.answer, addresses: try NodeAddresses(invocation, local: outcome.localAddress),
            findings: findings, carriers: invocation.list(.carrier) ?? [], proxy: proxy
        ).finish(invocation)
    }

    private static func finishReplacing(_ folder: JoinFolder) throws(CommandFailure) {
        try PackagedService.handOver(folder)
        Output.write("\(folder.certificateFile) is replaced; restart the node\n")
    }

    private static func tokenText(_ invocation: Invocation) throws(CommandFailure) -> String {
        guard let given = invocation.positional(CommandSpecification.invitation) else {
            throw CommandFailure(
                exitCode: 2, message: "federation join: TOKEN is missing: \(CommandSpecification.invitation.summary)")
        }
        guard given == "-" else { return given }
        return String(decoding: StandardInput.read(atMost: InviteToken.maximumCharacters * 2), as: UTF8.self)
    }

    // MARK: Manual signing

    /// Generates the key and a certificate request for an offline issuer.
    private static func request(_ file: String, _ invocation: Invocation) throws(CommandFailure) {
        guard let site = invocation.text(.joiningSite), let federation = invocation.text(.joiningFederation) else {
            throw CommandFailure(exitCode: 2, message: "--csr-out needs --federation NAME and --site SITE")
        }
        let node = try NodeName.of(invocation)
        let folder = JoinFolder(invocation.text(.joinDirectory) ?? site)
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
    private static func take(_ file: String, _ invocation: Invocation) throws(CommandFailure) {
        let answer = try orFail(exitCode: 2) {
            let bytes = try FileArgument.read(file, inputBytes: JoinResponse.maximumBytes)
            guard let read = JSONCoding.decode(JoinResponse.self, bytes), Names.isLabel(read.site), !read.roots.isEmpty
            else {
                throw TrustError(.malformedEncoding, "\(file) is not what meshnode federation sign writes")
            }
            return read
        }
        let folder = JoinFolder(invocation.text(.joinDirectory) ?? answer.site)
        do {
            guard access(folder.keyFile, F_OK) == 0 else {
                throw CommandFailure(exitCode: 1, message: "\(folder.keyFile) does not exist: run join --csr-out first")
            }
            let key = try PrivateKey(pemFile: folder.keyFile)
            let root = try root(of: answer, invocation)
            let ledger = TrustLedger(federation: answer.federation, roots: [root])
            let token = try InviteToken(
                root: root, federation: answer.federation, site: answer.site, authority: (answer.site, answer.node),
                address: "by-hand:1")
            try JoinCheck(token: token).take(answer, ledger, key: try key.publicKey())
            try folder.write(answer, ledger)
        } catch let error as JoinFailure {
            throw CommandFailure(exitCode: 1, message: error.message)
        } catch let error as CommandFailure { throw error } catch {
            throw CommandFailure(exitCode: 1, message: "\(error)")
        }
        guard !folder.isComplete else { return try finishReplacing(folder) }
        try NodeSetup(
            folder: folder, answer: answer, addresses: try NodeAddresses(invocation, local: NodeAddresses.outward),
            findings: try Findings.probeMachine(servers: invocation.list(.server)),
            carriers: invocation.list(.carrier) ?? [],
            proxy: NodeSetup.environmentProxy()
        ).finish(invocation)
    }

    /// Returns the root to trust: the one that matches `--pin`, or else the first, whose fingerprint is printed for comparison.
    private static func root(of answer: JoinResponse, _ invocation: Invocation) throws -> Certificate {
        let roots = try EncodedCertificates.decode(answer.roots, atMost: JoinResponse.rootsAllowed)
        if let pin = invocation.text(.pin) {
            let wanted = pin.lowercased().filter { $0 != ":" }
            guard let found = roots.first(where: { Digest.hex($0.thumbprint) == wanted }) else {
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
    var statementsFile: String { "\(stateDirectory)/\(StatementStore.fileName)" }

    /// Writes the node's certificate, trusted roots and statements.
    ///
    /// - Parameter ledger: the verified roots and statements.
    func write(_ answer: JoinResponse, _ ledger: TrustLedger) throws(TrustError) {
        let chain = try EncodedCertificates.decode(answer.certificates, atMost: JoinResponse.certificatesAllowed)
        guard let leaf = chain.first else { throw TrustError(.unusableCertificate, "no certificate was given") }
        try SecretFile.makeDirectory(stateDirectory)
        try PublicFile.write(rootsFile, ledger.bundle.roots.flatMap(\.pem))
        try PublicFile.write(statementsFile, StatementStore.content(ledger.held.map(\.token)))
        try leaf.write(pemFile: certificateFile, issuers: Array(chain.dropFirst()))
    }
}
