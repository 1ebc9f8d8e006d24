import APITypes
import Base
import ClientCommands
import CommandLine
import Configuration
import Glibc
import OperatingSystem
import Transport
import Trust

/// `meshnode connect`: one local address for the whole federation.
package enum ConnectCommand {
    package static func run(_ invocation: Invocation, relayType: any StreamRelay.Type) throws(CommandFailure) {
        let files = try ConnectFiles()
        try files.prepare()
        let explicitToken = try CallerCredential.explicitToken(invocation)
        try checkCAFile()
        if invocation.flag(.background) {
            Signals.unblock()
            if files.isLocked {
                try reportRunning(invocation, files)
            } else {
                try ConnectService(files: files).start(
                    node: federation(invocation, explicitToken, files).homeURL, token: explicitToken)
            }
            let (address, status) = try fetchStatus(files)
            return try announce(address, status, invocation, files)
        }
        // Login nodes limit the size of files: a write then fails, as on a full disk.
        signal(SIGXFSZ, SIG_IGN)
        let lock = try FileLock.take(
            files.perMachinePath("lock"), seconds: 1,
            held: "meshnode connect is already running; see: meshnode connect status")
        let federation = try federation(invocation, explicitToken, files)
        let (address, socket) = try files.listen()
        guard let worker = try? Worker(index: 0), worker.start() else {
            throw CommandFailure(exitCode: 1, message: "cannot start an event loop: check ulimit -u and -n")
        }
        let tokens = ConnectTokens(
            explicitToken: explicitToken, store: try TokenStore.forCurrentUser(), federation: federation.name)
        let connector = Connector(address, federation, tokens, files, relayType: relayType, on: worker)
        let status = Blocking.run {
            await worker.serve(socket, connector.service)
            return await worker.run { await connector.status(on: $0) }
        }
        try announce(address, status, invocation, files)
        withExtendedLifetime(lock) { followAddress(files, connector) }
    }

    /// A shared file system does not report what another machine writes, so the file is read this often.
    private static let addressPollMilliseconds = 3000

    /// Follows changes of the shared address until a signal ends the process. Old ports stay open, so that no other user can receive what running
    /// tools send to them.
    private static func followAddress(_ files: ConnectFiles, _ connector: Connector) {
        while (Signals.wait(milliseconds: addressPollMilliseconds) ?? SIGCHLD) == SIGCHLD {
            guard let (address, socket) = files.follow(from: connector.address) else { continue }
            connector.address = address
            Blocking.run { await connector.worker.serve(socket, connector.service) }
            Output.note("another machine has changed the port and the key: now at \(address.url); restart your tools")
        }
    }

    /// Fails early if MESHNODE_CA cannot be loaded. Otherwise the proxy would start but could not use any HTTPS node.
    private static func checkCAFile() throws(CommandFailure) {
        guard let path = Environment.value("MESHNODE_CA") else { return }
        do throws(CommandFailure) { _ = try TLSContext.client(caFile: path) } catch {
            throw CommandFailure(exitCode: 1, message: "MESHNODE_CA: \(error.message)")
        }
    }

    /// Reports that the proxy is already running. A running process keeps its token and its first node, whose site's data rules it follows.
    private static func reportRunning(_ invocation: Invocation, _ files: ConnectFiles) throws(CommandFailure) {
        let message =
            "meshnode connect is already running; to change its first node or token, first run: meshnode connect stop"
        if let firstNode = invocation.text(.node) {
            let url = try NodeClient(node: firstNode, token: nil).node
            guard url == files.federation?.homeURL else { throw CommandFailure(exitCode: 1, message: message) }
        }
        Output.note(message)
    }

    /// Returns the cached federation, or discovers it. The first node must be reachable and accept the user only on first use.
    private static func federation(_ invocation: Invocation, _ explicitToken: String?, _ files: ConnectFiles)
        throws(CommandFailure)
        -> KnownFederation
    {
        let known = files.federation
        let login = explicitToken == nil ? try? TokenStore.forCurrentUser().read().choose(node: nil, federation: nil) : nil
        guard let firstNode = invocation.text(.node) ?? login?.login.node ?? known?.homeURL else {
            throw CommandFailure(exitCode: 2, message: "connect: name a first node with --node URL, or run meshnode login")
        }
        let url = try NodeClient(node: firstNode, token: explicitToken).node
        if let known, known.homeURL == url { return known }
        let discovery = try NodeDiscovery.fetch(url)
        var token = explicitToken
        if token == nil {
            token = try LoginTokenProvider(.forCurrentUser()).token(node: url, federation: nil).token.accessToken
        }
        let client = try NodeClient(node: url, token: token)
        let response = try client.fetch("/v1/models")
        guard response.status != 401 else { throw CommandFailure(exitCode: 1, message: client.explain(response)) }
        let federation = KnownFederation(
            name: discovery.federation, homeURL: url, homeSite: discovery.site, hasDataRules: discovery.dataRules,
            nodes: [NodeDiscovery.Node(site: discovery.site, node: discovery.node, api: url)]
                + discovery.nodes.prefix(NodeChooser.maxNodes))
        try files.write(encode(federation), to: files.federationFile)
        return federation
    }

    private static func announce(
        _ address: LocalAddress, _ status: ConnectStatus, _ invocation: Invocation, _ files: ConnectFiles
    ) throws(CommandFailure) {
        Output.note(
            "\(status.headline)\nConfigure a tool: meshnode setup CLIENT --model MODEL. The key is in \(files.addressFile).")
        guard let path = invocation.text(.readyFile) else { return }
        try files.write(encode(["url": address.url, "key": address.key, "node": status.node]), to: path)
    }

    static func fetchStatus(_ files: ConnectFiles) throws(CommandFailure) -> (LocalAddress, ConnectStatus) {
        guard let address = files.running else {
            throw CommandFailure(
                exitCode: 1, message: "meshnode connect is not running; start it: meshnode connect --background")
        }
        let client = try NodeClient(node: address.url, token: address.key, timeoutSeconds: 60)
        return (address, try decode(ConnectStatus.self, client.get(ConnectStatus.path)))
    }

    package static func status(_ invocation: Invocation) throws(CommandFailure) {
        let (_, status) = try fetchStatus(ConnectFiles())
        if invocation.flag(.json) { return Output.write(try encode(status)) }
        var nodes = Table(["NODE", "ROUND TRIP", "STATE", "ADDRESS"])
        for node in status.nodes {
            nodes.add([node.node, short(node.roundTripMilliseconds, unit: " ms"), node.state, node.url])
        }
        var requests = Table(["TIME", "REQUEST", "NODE", "STATUS", "TRIES", "TOOK"])
        for request in status.requests {
            requests.add([
                Timestamp.text(seconds: request.at), request.model ?? request.path, request.node ?? "-", "\(request.status)",
                "\(request.tries)",
                "\(request.milliseconds) ms",
            ])
        }
        Output.write(
            "\(status.headline)\nlogin: \(Quoting.cut(status.login, scalars: 500))\n\n\(nodes.text(.output))"
                + (requests.isEmpty ? "" : "\n" + requests.text(.output)))
    }

    package static func stop() throws(CommandFailure) {
        let files = try ConnectFiles()
        let wasRunning = files.isLocked
        ConnectService(files: files).remove()
        if files.isLocked {
            let (address, status) = try fetchStatus(files)
            kill(status.pid, SIGTERM)
            _ = try FileLock.take(
                files.perMachinePath("lock"), seconds: 10, held: "meshnode connect did not stop within 10 s")
            waitUntilFree(address.socket)
        }
        Output.write(wasRunning ? "stopped\n" : "meshnode connect was not running\n")
    }

    /// Waits at most 10 s. A process holds its port longer than its lock, and a start in between would take another port and key.
    private static func waitUntilFree(_ address: SocketAddress) {
        for _ in 0..<500 {
            if let socket = try? ListeningSocket.bind(address, count: 1) { return socket.close() }
            usleep(20_000)
        }
    }
}

extension ConnectStatus {
    fileprivate var headline: String {
        "\(url) serves \(Quoting.cut(federation))"
            + (node.map { ", through \(Quoting.cut($0))" } ?? "; no node is currently responding")
    }
}

/// Runs `meshnode connect` in the background: as a systemd user service, or else detached.
struct ConnectService {
    let files: ConnectFiles

    private static let unit = "meshnode-connect.service"
    /// Environment variables passed on to the service.
    private static let variables = [
        "XDG_CONFIG_HOME", "MESHNODE_CA", "HTTPS_PROXY", "https_proxy", "ALL_PROXY", "all_proxy", "NO_PROXY", "no_proxy",
        FIPSRequirement.variable,
    ]

    private var unitDirectory: String { files.directory.dropLast("meshnode".count) + "systemd/user" }
    private var unitFile: String { "\(unitDirectory)/\(Self.unit)" }
    private var tokenFile: String { files.perMachinePath("token") }

    /// Starts the service and waits until it responds.
    func start(node: String, token: String?) throws(CommandFailure) {
        // If the port must change, change it here, where the user sees the message.
        try files.listen().1.close()
        if let token { try files.write(token, to: tokenFile) }
        let arguments = ["connect", "--node", node] + (token == nil ? [] : ["--token-file", tokenFile])
        var log = "journalctl --user -u \(Self.unit)"
        var child: ChildProcess?
        if install(arguments) {
            Output.note("installed \(unitFile); to keep it running after you log out: loginctl enable-linger")
        } else {
            log = files.perMachinePath("log")
            truncate(log, 0)
            child = try ChildProcess.start(
                "connect", ChildProcess.executablePath, arguments, passing: Self.variables, output: log, isDetached: true)
        }
        for _ in 0..<300 {
            if (try? ConnectCommand.fetchStatus(files)) != nil { return }
            if let child, waitpid(child.pid, nil, WNOHANG) != 0 { break }
            usleep(100_000)
        }
        throw CommandFailure(exitCode: 1, message: "meshnode connect did not start; see: \(log)")
    }

    func remove() {
        if FileText.exists(unitFile) {
            _ = systemctl("disable", "--now", Self.unit)
            unlink(unitFile)
        }
        unlink(tokenFile)
    }

    private func install(_ arguments: [String]) -> Bool {
        guard systemctl("show-environment") else { return false }
        func quoted(_ word: String) -> String {
            "\""
                + word.replacing("\\", with: "\\\\").replacing("\"", with: "\\\"").replacing("%", with: "%%").replacing(
                    "\n", with: "\\n") + "\""
        }
        let environment = Self.variables.compactMap { name -> String? in
            guard let value = Environment.value(name) else { return nil }
            // The service starts in the home directory.
            let resolved = name == "MESHNODE_CA" ? ConfigurationFile.absolute(value) : value
            return quoted("\(name)=\(resolved)")
        }
        let text = """
            [Unit]
            Description=MeshNode: one local address for the federation

            [Service]
            ExecStart=\(([ChildProcess.executablePath] + arguments.map { $0.replacing("$", with: "$$") }).map(quoted).joined(separator: " "))
            Environment=\(environment.joined(separator: " "))
            Restart=on-failure
            RestartSec=2

            [Install]
            WantedBy=default.target

            """
        try? SecretFile.makeDirectory(unitDirectory)
        if (try? files.write(text, to: unitFile)) != nil, systemctl("enable", "--now", Self.unit) { return true }
        unlink(unitFile)
        return false
    }

    private func systemctl(_ arguments: String...) -> Bool {
        var status: Int32 = 1
        let child = try? ChildProcess.start(
            "systemctl", "/usr/bin/env", ["systemctl", "--user"] + arguments, output: "/dev/null")
        if let child { waitpid(child.pid, &status, 0) }
        return status == 0
    }
}
