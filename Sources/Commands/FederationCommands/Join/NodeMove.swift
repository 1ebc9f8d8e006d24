import BackendsSettings
import Base
import ClientCommands
import CommandLine
import Configuration
import Membership
import NodeFolder
import OperatingSystem
import Selection
import Trust

/// Moves a node that is in use to another federation.
struct NodeMove {
    /// With the names of the new identity's files.
    let folder: JoinFolder
    let previous: NodeConfiguration
    private let invocation: Invocation
    private let editor: NodeFileEditor

    /// - Throws: if other sites depend on this node, or its file is read-only.
    init(_ folder: JoinFolder, to federation: String, _ invocation: Invocation) throws(CommandFailure) {
        self.folder = folder
        self.invocation = invocation
        let path = folder.configurationFile
        _ = try ConfigurationLoader.load(path)
        let writesOnlyRequest = invocation.text(.requestOut) != nil
        editor = try writesOnlyRequest ? NodeFileEditor(previewing: path) : NodeFileEditor(locking: path)
        previous = try ConfigurationLoader.read(path)
        guard previous.federation != federation else {
            throw CommandFailure(exitCode: 1, message: "another command has just joined \(federation) with \(path)")
        }
        let dependents = try Self.sitesCertified(by: previous)
        guard dependents.isEmpty else {
            throw CommandFailure(
                exitCode: 1,
                message:
                    "this node renews the certificates of \(dependents.joined(separator: ", ")), which would expire without it: "
                    + "link the two federations instead (see \(ManualPage.links)), or revoke those sites first")
        }
    }

    private static func sitesCertified(by configuration: NodeConfiguration) throws(CommandFailure) -> [String] {
        guard configuration.trust.issuer != nil else { return [] }
        let ledger = try MeshTrust.open(configuration, Logger(level: .error, json: false, source: "join")).0.ledger
        return ledger.memberSites(now: PeerGate.now).filter { $0 != configuration.site }
    }

    /// Fails if the settings would not be valid in the new federation. Call this before the invitation is used up.
    func check(as name: FullNodeName) throws(CommandFailure) {
        if previous.links.contains(where: { $0.link.federation == name.federation }) {
            throw CommandFailure(
                exitCode: 1, message: "this node has a link to \(name.federation): remove it from links, and run this again")
        }
        _ = try edited(as: name, seeds: [], local: NodeAddresses.outboundAddress).result()
    }

    /// Replaces the configuration, and prints what has happened.
    ///
    /// - Parameter local: this machine's address on the route to the federation.
    func finish(_ response: JoinResponse, local: String, statementsFile: String) throws(CommandFailure) {
        defer { withExtendedLifetime(editor) {} }
        let name = FullNodeName(federation: response.federation, site: response.site, node: response.node)
        let edit = try edited(as: name, seeds: response.seeds, local: local)
        let next = try edit.result()
        try PackagedService.transferOwnership(folder, also: [statementsFile])
        try JoinCopy.adoptEarlier(edit.editor, of: previous)
        let copy = try JoinCopy.keep(edit.editor)
        try edit.save()
        printWarnings(next)
        let restart = NodeRestart(of: next, path: folder.configurationFile, invocation)
        Output.write(invocation.flag(.json) ? try encode(report(next)) : text(next, backup: copy) + restart.text)
    }

    // MARK: The new configuration

    private func edited(as name: FullNodeName, seeds: [String], local: String) throws(CommandFailure) -> FederationEdit {
        var edit = try FederationEdit(
            editor, path: folder.configurationFile, from: previous, to: name,
            trust: folder.trustSettings(isAuthority: false), seeds: seeds
        )
        try editMeshAddress(&edit.editor, local: local)
        try editOffer(&edit.editor)
        return edit
    }

    /// What the node offered to its former federation is no consent for the new one.
    private func editOffer(_ editor: inout NodeFileEditor) throws(CommandFailure) {
        if editor[NodeConfiguration.offerModelsKey] == nil {
            // Without the setting, this policy only spells out the default. The `leave` of earlier releases wrote it.
            try editor.set("policy", inEachOf: "models", to: "null") { $0["policy"]?.text == "federation" }
        }
        try editor.set(NodeConfiguration.offerModelsKey, to: "\(invocation.flag(.offerModels))")
    }

    /// A mesh port on loopback moves to all addresses, so that the node still starts when its own address changes.
    private func editMeshAddress(_ editor: inout NodeFileEditor, local: String) throws(CommandFailure) {
        if let carriers = invocation.list(.carrier) {
            try editor.set("carriers", to: FederationEdit.json(carriers))
        } else if previous.outbound != nil {
            try editor.set("carriers", to: "null")
        }
        if previous.proxy == nil, let proxy = ProxyConfiguration.fromEnvironment() {
            try editor.set("url", of: "proxy", to: Quoting.json(proxy.url))
            if let hosts = proxy.noProxy { try editor.set("noProxy", of: "proxy", to: FederationEdit.json(hosts)) }
        }
        var invocation = invocation
        if invocation.text(.listenMesh) == nil, invocation.text(.advertiseMesh) == nil {
            guard previous.listen.mesh.isLoopback, !SharedNames.isLoopback(local) else { return }
            let everywhere = ListenAddress(address: local.contains(":") ? "::" : "0.0.0.0", port: previous.listen.mesh.port)
            invocation.values[OptionSpecification.listenMesh.name] = everywhere.description
        }
        let addresses = try NodeAddresses(invocation, local: local)
        try editor.set("mesh", of: "listen", to: Quoting.json(addresses.mesh.description))
        if addresses.advertisedMesh != nil || previous.advertise.mesh != nil {
            try editor.set(
                "mesh", of: "advertise", to: addresses.advertisedMesh.map { Quoting.json("https://\($0)") } ?? "null")
        }
    }

    // MARK: The report

    private func printWarnings(_ next: NodeConfiguration) {
        let ignored = [OptionSpecification.server, .listenAPI, .advertiseAPI, .systemd].filter {
            invocation.list($0) != nil || invocation.text($0) != nil || invocation.flag($0)
        }
        if !ignored.isEmpty {
            Output.note(
                "warning: the node keeps its settings, so these have no effect: \(ignored.map(\.name).joined(separator: ", "))"
            )
        }
        if next.links.contains(where: { !$0.link.offers.isEmpty }), !invocation.flag(.offerModels) {
            Output.note("warning: its links offer no model that is for its own users only")
        }
    }

    private func report(_ next: NodeConfiguration) -> NodeSetup.Report {
        let expiry = (try? Certificate(pemFile: folder.certificateFile))?.notAfter ?? 0
        return NodeSetup.Report(
            federation: next.federation, site: next.site, node: next.node, directory: folder.path,
            configuration: folder.configurationFile, certificateExpires: Timestamp.text(seconds: expiry), api: next.apiURL,
            mesh: next.advertise.mesh ?? "https://\(next.listen.mesh)", models: next.models.map(\.id),
            operatorTokenFile: folder.operatorTokenFile, start: folder.startCommand)
    }

    private func text(_ next: NodeConfiguration, backup: String) -> String {
        let offered = next.models.filter { $0.policy == .federation }.map(\.id)
        let exceptions = offered.isEmpty ? "" : #", except those with policy: "federation" (\#(offered.listed))"#
        let offer =
            next.offersModels
            ? "other sites' users may use its models"
            : "its models are for its own users only\(exceptions); offerModels in its settings changes that"
        return """
            joined \(next.federation) as \(next.site)/\(next.node); the node keeps its settings, users, keys, files, usage and audit log
              \(offer)
              its API stays at \(next.apiURL), and other nodes reach it at \(report(next).mesh)
              \(folder.configurationFile) is changed; the previous one is \(backup)

            """
    }
}
