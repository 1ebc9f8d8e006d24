import BackendsSettings
import ClientCommands
import CommandLine
import Configuration
import Glibc
import NodeFolder
import OperatingSystem
import Transport
import Trust

/// `meshnode share`: `federation create` the first time, then `serve`.
package enum ShareCommand {
    /// Runs a node until a signal ends it, and calls `onListening` once its ports are open.
    package typealias Serve = (NodeConfiguration, _ path: String, _ onListening: () -> Void) throws(CommandFailure) -> Void

    package static func run(_ invocation: Invocation, serve: Serve) throws(CommandFailure) {
        guard let folder = JoinFolder.forSharing else {
            throw CommandFailure(
                exitCode: 1, message: "neither HOME nor XDG_STATE_HOME is an absolute path: cannot choose the node's folder")
        }
        let machine = try SharingMachine(folder)
        let isNew = !folder.isComplete
        if isNew { try SharedNodeSetup(folder: folder, machine: machine, invocation: invocation).run() }
        var configuration = try ConfigurationLoader.load(
            folder.configurationFile, localDirectory: invocation.text(.localDirectory))
        if !isNew { try refuseOtherSettings(invocation, configuration, folder) }
        let state = StateLink(folder).map(LocalState.summary) ?? ""
        if invocation.flag(.systemd) {
            try writeUnit(configuration, folder, machine)
            return Output.write(state + machine.welcome(configuration))
        }
        guard !StateDirectory.isInUse(configuration.stateDirectory) else {
            throw CommandFailure(
                exitCode: 1,
                message: "this machine's models are shared already, at \(configuration.apiURL). "
                    + "To let someone in: \(SharingMachine.inviteCommand). To end it: \(Invocation.program) share stop")
        }
        if machine.isLoginNode { configuration = try avoidStrangersPorts(configuration, folder, invocation) }
        try serve(configuration, folder.configurationFile) {
            Output.write(state + machine.welcome(configuration))
        }
    }

    /// While a node is down, the `share` of another user takes the same ports. Those that no other machine knows can change.
    private static func avoidStrangersPorts(
        _ configuration: NodeConfiguration, _ folder: JoinFolder, _ invocation: Invocation
    )
        throws(CommandFailure) -> NodeConfiguration
    {
        let ports = [
            (
                name: "api", address: configuration.listen.api,
                fixedBy: configuration.advertise.api ?? invocation.text(.sharedAPI)
            ),
            (
                name: "mesh", address: configuration.listen.mesh,
                fixedBy: configuration.advertise.mesh ?? invocation.text(.sharedMesh)
            ),
        ]
        for (name, address, fixedBy) in ports where PortOwners.of(address.port).contains(where: { $0 != geteuid() }) {
            guard address.bindProblem != nil else { continue }
            let free = ListenAddress(
                address: address.address, port: NodeAddresses.freePort(address.address, from: address.port))
            let opened = name == "mesh" ? addressForJobs(configuration, invocation) : nil
            guard address.isLoopback && fixedBy == nil || opened != nil, free.bindProblem == nil else {
                throw CommandFailure(
                    exitCode: 1,
                    message:
                        "another user has taken \(address): change that port wherever \(folder.configurationFile) has it")
            }
            var editor = try NodeFileEditor(locking: folder.configurationFile)
            try editor.set(name, of: "listen", to: Quoting.json(free.description))
            if let opened {
                let moved = HostAndPort(host: opened.host, port: free.port)
                try editor.set(name, of: "advertise", to: Quoting.json("https://\(moved)"))
            }
            try editor.save()
            Output.note("warning: another user has taken \(address), so send no key there: listen.\(name) is now \(free)")
            if opened != nil { Output.note("jobs and sites that know only the old port cannot reach this node") }
        }
        return try ConfigurationLoader.read(folder.configurationFile)
    }

    /// The advertised address of a mesh port as `add` opens it. Nil if the user has chosen the port, or the node has joined others.
    private static func addressForJobs(_ configuration: NodeConfiguration, _ invocation: Invocation) -> HostAndPort? {
        let jobs = configuration.submittedJobs
        guard configuration.listen.mesh.isWildcard, configuration.seeds.isEmpty, !invocation.has(.sharedMesh),
            !invocation.has(.advertiseMesh), !jobs.isEmpty, jobs.allSatisfy({ $0.backend.nodeAddress == nil })
        else { return nil }
        let advertised = configuration.advertise.mesh.flatMap { HostAndPort(meshURL: $0) }
        return advertised?.port == configuration.listen.mesh.port ? advertised : nil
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
        compare(.localDirectory, "stateDirectory") {
            (try? LocalDirectory($0))?.path == ConfigurationFile.directory(of: configuration.stateDirectory)
        }
        // `hostname` and `federation join` change these, and the command that the user is used to must still work.
        if configuration.formerNames.isEmpty {
            compare(.sharedMesh, "listen.mesh") { text in
                let given = ListenAddress(text)
                // `add` and `federation invite` open the port.
                let isOpened = given?.isLoopback == true && listen.mesh.isWildcard
                return given == listen.mesh || isOpened && given?.port == listen.mesh.port
            }
            compare(.advertiseMesh, "advertise.mesh") { configuration.advertise.mesh == "https://\($0)" }
        }
        compare(.advertiseAPI, "advertise.api") { url in
            url == configuration.advertise.api
                || WebAddress(url).flatMap { try? configuration.tls?.authority()?.covers($0.host) } == true
        }
        guard let (option, field) = differing.first else { return }
        if option == .localDirectory, StateLink(folder) != nil {
            throw CommandFailure(
                exitCode: 2,
                message: "the node's state is in \(configuration.stateDirectory) already: to move it, stop the node, "
                    + "move that folder, and point the link \(folder.stateDirectory) to it")
        }
        throw CommandFailure(
            exitCode: 2,
            message:
                "the node is set up already, with another \(option.name): change \(field) in \(folder.configurationFile), "
                + "and run meshnode share without that option")
    }

    private static func writeUnit(_ configuration: NodeConfiguration, _ folder: JoinFolder, _ machine: SharingMachine)
        throws(CommandFailure)
    {
        // The unit keeps its name after a join.
        let name = configuration.firstName
        let unit = SystemdUnit(
            federation: name.federation, site: name.site, node: name.node, folder: folder,
            needsPrivileges: machine.scheduler == "PBS", host: machine.isLoginNode ? NodeName.hostName : nil,
            searchPath: machine.scheduler == nil ? nil : Environment.value("PATH"))
        try orFail { try PublicFile.write(unit.path, Array(unit.render().utf8)) }
        let linger = unit.isSystemUnit ? "" : "  loginctl enable-linger    # keeps it running after you log out\n"
        Output.write("start it:\n  \(unit.command)\n\(linger)")
    }
}
