import ClientCommands
import CommandLine
import Configuration
import Glibc
import Membership
import NodeFolder
import OperatingSystem
import Transport
import Trust

/// The first `meshnode share`: founds a federation of one, and writes its node. An interrupted setup can be run again.
struct SharedNodeSetup {
    let folder: JoinFolder
    let machine: SharingMachine
    let invocation: Invocation

    /// Checks all that can fail for a reason of the user's before it writes anything.
    func run() throws(CommandFailure) {
        let localDirectory = try chooseLocalDirectory()
        let detected = try detectServers()
        let (addresses, names) = try addresses()
        try orFail { try SecretFile.makeDirectory(folder.path) }
        let lock = try FileLock.take("\(folder.path)/setup.lock", seconds: Self.lockSeconds)
        defer { withExtendedLifetime(lock) {} }
        guard !folder.isComplete else { return }
        if let localDirectory { try LocalState.create(for: folder, in: localDirectory) }
        if let link = StateLink(folder) { try LocalState.prepare(link, in: invocation.text(.localDirectory)) }

        let earlier = try? SPIFFEID(of: try Certificate(pemFile: folder.certificateFile))
        let site = invocation.text(.sharedSite) ?? earlier?.site ?? MachineNames.label
        let firstNode = FirstNode(
            authority: try orFail {
                try folder.ownAuthority(of: JoinFolder.federationName(of: site, unique: Random.bytes(3)))
            }, directory: folder.federationDirectory, site: site)
        let response = try firstNode.certify(earlier?.node ?? MachineNames.label, in: folder, names: [], domains: [])
        if let link = StateLink(folder) { LocalState.keepStatements(link) }
        if !addresses.api.isLoopback { try folder.makeAPIRoot(for: names) }
        try NodeSetup(
            folder: folder, response: response, addresses: addresses, detected: detected, relays: [],
            proxy: ProxyConfiguration.fromEnvironment(), isAuthority: true, isShared: true
        ).write()
        for server in detected.servers { Output.write("found \(server.url): \(server.summary)\n") }
        if machine.isLoginNode, !hasAPIAddress {
            Output.write("the API is on loopback, since no --listen-api is given\n")
        }
        Output.write("set up \(site) in \(folder.path); its settings are in node.json5\n")
        Output.write("the passphrase of the federation's root key is in \(folder.passphraseFile)\n")
    }

    private static let lockSeconds = 30

    // MARK: Checks

    /// Nil if the state has its place: in the node's folder, or where an interrupted setup has put it.
    private func chooseLocalDirectory() throws(CommandFailure) -> LocalDirectory? {
        let given = invocation.text(.localDirectory)
        guard StateLink(folder) == nil, given != nil || StateDirectory.problem(folder.stateDirectory) != nil else {
            return nil
        }
        return try LocalDirectory.choose(given: given)
    }

    private var hasAPIAddress: Bool { invocation.text(.sharedAPI) != nil || invocation.text(.advertiseAPI) != nil }

    /// Without `--server`, only servers that list their models are taken: other programs use the same ports.
    private func detectServers() throws(CommandFailure) -> DetectedServices {
        if let servers = invocation.list(.server) { return try DetectedServices.probeMachine(servers: servers) }
        if let sign = machine.signOfLoginNode {
            Output.write("this seems to be a login node (\(sign)): its servers may be strangers', so none is taken\n")
            return try DetectedServices.probeMachine(servers: [])
        }
        var detected = try DetectedServices.probeMachine(servers: nil)
        let others = detected.servers.compactMap { server in server.problem.map { "; at \(server.url), \($0)" } }
        detected.servers.removeAll { $0.models == nil }
        guard detected.servers.isEmpty else { return detected }
        let ports = DetectedServices.defaultPorts.map(String.init).joined(separator: ", ")
        Output.write("no inference server was found at this machine's ports \(ports)\(others.joined())\n")
        return detected
    }

    /// - Returns: also the names for which the API's root is to vouch.
    private func addresses() throws(CommandFailure) -> (NodeAddresses, names: [String]) {
        var invocation = invocation
        let apiAddress = machine.isLoginNode && !hasAPIAddress ? "127.0.0.1" : "0.0.0.0"
        for (option, address, port) in [
            (OptionSpecification.sharedAPI, apiAddress, NodeAddresses.defaultAPIPort),
            (.sharedMesh, "127.0.0.1", NodeAddresses.defaultMeshPort),
        ] {
            if let given = invocation.text(option).flatMap({ ListenAddress($0) }) {
                guard let problem = given.bindProblem else { continue }
                throw CommandFailure(exitCode: 1, message: "\(problem): give another \(option.name), or leave it out")
            }
            if option == .sharedMesh, invocation.text(.advertiseMesh) != nil { continue }
            invocation.values[option.name] = "\(address):\(NodeAddresses.freePort(address, from: port))"
        }
        var addresses = try NodeAddresses(invocation, local: NodeAddresses.outboundAddress)
        guard !addresses.api.isLoopback else { return (addresses, []) }
        let given = invocation.text(.advertiseAPI).flatMap { WebAddress($0)?.host }
        let listening = addresses.api.isWildcard ? nil : addresses.api.address
        let names = ([given, listening].compactMap(\.self) + MachineNames.all).uniqued
        guard let first = names.first else {
            throw CommandFailure(
                exitCode: 1,
                message:
                    "this machine has no name and no address on a network: connect it, or use --listen-api 127.0.0.1:8101")
        }
        if given == nil, listening == nil {
            addresses.advertisedAPI = "https://\(HostAndPort(host: first, port: addresses.api.port))"
        }
        return (addresses, names)
    }
}

extension JoinFolder {
    /// Many machines have the same name, and two federations that are to be linked or joined must not.
    static func federationName(of site: String, unique: [UInt8]) -> String {
        "\(site.prefix(48))-\(Digest.hex(Array(unique.prefix(3))))"
    }

    /// Founds a federation whose root key stays in this folder, unless an earlier attempt has.
    func ownAuthority(of federation: String) throws(TrustError) -> FederationAuthority {
        guard access("\(federationDirectory)/federation.json", F_OK) != 0 else {
            return try FederationAuthority.load(directory: federationDirectory)
        }
        // Nothing trusts a federation that was not finished.
        removeTree(federationDirectory)
        if !FileText.exists(passphraseFile) {
            try SecretFile.write(passphraseFile, Array("\(Digest.hex(Random.bytes(32)))\n".utf8))
        }
        let passphrase = try SecretFile.read(passphraseFile).prefix { $0 != UInt8(ascii: "\n") }
        return try FederationAuthority.create(
            federation: federation, directory: federationDirectory, root: .generated(passphrase: Array(passphrase)))
    }

    /// Makes the API's own root, unless the folder has one for these names: users may trust that already.
    func makeAPIRoot(for names: [String]) throws(CommandFailure) {
        let existing = try? APIAuthority(certificateFile: apiRootFile, keyFile: apiRootKeyFile, names: [])
        guard names.first.map({ existing?.covers($0) }) != true else { return }
        try orFail {
            let key = try PrivateKey.generate()
            let root = try APIAuthority.makeRoot(for: names, key: key, now: PeerGate.now)
            try key.write(pemFile: apiRootKeyFile)
            try root.write(pemFile: apiRootFile)
        }
    }

    /// The value of `tls` that uses it.
    static let apiRootSettings = #"{ issuer: { certificateFile: "\#(apiRootName)", keyFile: "\#(apiRootKeyName)" } }"#
}
