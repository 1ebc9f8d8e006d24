import Backends
import Client
import ClientSetup
import Configuration
import Host
import Trust

/// `meshnode share`: `federation create` the first time, then `serve`.
enum ShareCommand {
    static func run(_ invocation: Invocation) throws(CommandFailure) {
        guard let folder = JoinFolder.forSharing else {
            throw CommandFailure(
                exitCode: 1, message: "neither HOME nor XDG_STATE_HOME is an absolute path: cannot choose the node's folder")
        }
        if folder.isComplete {
            try refuseOtherSettings(invocation, try ServeCommand.read(folder.configurationFile), folder)
        } else {
            if let problem = StateDirectory.problem(folder.path) {
                throw CommandFailure(
                    exitCode: 1, message: "\(folder.path) cannot hold a node's state: \(problem). XDG_STATE_HOME moves it")
            }
            try SharedNodeSetup(folder: folder, invocation: invocation).run()
        }
        let configuration = try ServeCommand.load(folder.configurationFile)
        if invocation.flag(.systemd) { return try writeUnit(configuration, folder) }
        guard !StateDirectory.isInUse(configuration.stateDirectory) else {
            throw CommandFailure(
                exitCode: 1,
                message:
                    "this machine's models are shared already, at \(configuration.apiURL). To let someone in: \(nextCommand)"
            )
        }
        try ServeCommand.serve(configuration, from: folder.configurationFile) { Output.write(welcome(configuration)) }
    }

    private static var nextCommand: String { "\(NodeSetup.program) users add NAME" }

    private static func welcome(_ configuration: NodeConfiguration) -> String {
        let address = WebAddress(configuration.apiURL)
        let names = ((try? configuration.tls?.authority())?.scopes.flatMap(\.names) ?? []).filter { $0 != address?.host }
        // An address that this machine has lost is no way to it.
        let current = names.filter { !HostAndPort.isAddress($0) || ListenAddress(address: $0, port: 0).bindProblem == nil }
        let others = current.isEmpty ? "" : " (also as \(current.joined(separator: ", ")))"
        return """
            the page is at \(configuration.apiURL)\(others)
            nobody gets in without a key; to let someone in, run in another terminal:
              \(nextCommand)

            """
    }

    /// The options apply only the first time. The same command can be repeated, but another must not seem to have worked.
    private static func refuseOtherSettings(
        _ invocation: Invocation, _ configuration: NodeConfiguration, _ folder: JoinFolder
    )
        throws(CommandFailure)
    {
        let sites = [configuration.site] + configuration.formerNames.map(\.site)
        let servers = configuration.models.flatMap(\.backend.urls)
        let listen = configuration.listen
        var differing: [(option: OptionSpecification, field: String)] = []
        func compare(_ option: OptionSpecification, _ field: String, isSame: (String) -> Bool) {
            let given = invocation.list(option) ?? invocation.text(option).map { [$0] } ?? []
            if !given.allSatisfy(isSame) { differing.append((option, field)) }
        }
        compare(.server, "models") { url in (try? DetectedServices.baseURLs(url))?.contains(where: servers.contains) ?? false
        }
        compare(.sharedAPI, "listen.api") { ListenAddress($0) == listen.api }
        compare(.sharedSite, "site", isSame: sites.contains)
        // `hostname` and `federation join` change these, and the command that the user is used to must still work.
        if configuration.formerNames.isEmpty {
            compare(.sharedMesh, "listen.mesh") { ListenAddress($0) == listen.mesh }
            compare(.advertiseMesh, "advertise.mesh") { configuration.advertise.mesh == "https://\($0)" }
        }
        compare(.advertiseAPI, "advertise.api") { url in
            url == configuration.advertise.api
                || WebAddress(url).flatMap { try? configuration.tls?.authority()?.covers($0.host) } == true
        }
        guard let (option, field) = differing.first else { return }
        throw CommandFailure(
            exitCode: 2,
            message:
                "the node is set up already, with another \(option.name): change \(field) in \(folder.configurationFile), "
                + "and run meshnode share without that option")
    }

    private static func writeUnit(_ configuration: NodeConfiguration, _ folder: JoinFolder) throws(CommandFailure) {
        // The unit keeps its name after a join.
        let name = configuration.firstName
        let unit = SystemdUnit(federation: name.federation, site: name.site, node: name.node, folder: folder)
        try orFail { try PublicFile.write(unit.path, Array(unit.render().utf8)) }
        let linger = unit.isSystemUnit ? "" : "  loginctl enable-linger    # keeps it running after you log out\n"
        Output.write("start it:\n  \(unit.command)\n\(linger)" + welcome(configuration))
    }
}
