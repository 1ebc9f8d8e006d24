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

/// The last step of joining or founding a federation: writes the configuration, checks it, and prints a report.
struct NodeSetup {
    let folder: JoinFolder
    let response: JoinResponse
    let addresses: NodeAddresses
    let detected: DetectedServices
    let relays: [String]
    let proxy: ProxyConfiguration?
    /// A founder offers its models to the sites that it chooses to invite.
    var offersModels = true
    var isAuthority = false
    /// Whether it is the node of `meshnode share`.
    var isShared = false

    /// The machine-readable report.
    struct Report: Encodable {
        var federation: String
        var site: String
        var node: String
        var directory: String
        var configuration: String
        var certificateExpires: String
        var api: String
        var mesh: String
        var models: [String]
        var operatorTokenFile: String
        var systemdUnit: String?
        var start: String
    }

    /// Writes the configuration after all other files, and validates it as `meshnode check` does.
    ///
    /// - Throws: exit code 1 if a file cannot be written, or exit code 2 with the validation errors.
    func write() throws(CommandFailure) {
        try orFail {
            let digest = Digest.hex(Digest.sha256(Array(try folder.operatorToken().utf8)))
            let file = NodeFile(
                federation: response.federation, site: response.site, node: response.node, addresses: addresses,
                seeds: response.seeds, relays: relays, proxy: proxy, detected: detected, operatorDigest: digest,
                offersModels: offersModels, isAuthority: isAuthority, isShared: isShared)
            try SecretFile.write(folder.configurationFile, Array(file.render().utf8))
        }
        _ = try ConfigurationLoader.read(folder.configurationFile, validatingFiles: true)
        try PackagedService.transferOwnership(folder)
    }

    /// Writes the unit, if one is wanted, and the configuration. Then it prints the report.
    func finish(_ invocation: Invocation) throws(CommandFailure) {
        let unit = SystemdUnit(
            federation: response.federation, site: response.site, node: response.node, folder: folder,
            needsPrivileges: detected.scheduler == "PBS")
        if invocation.flag(.systemd) { try orFail { try PublicFile.write(unit.path, Array(unit.render().utf8)) } }
        try write()
        if PackagedService.isInstalled, folder.path != PackagedService.directory {
            Output.note(
                "the package's service runs the node in \(PackagedService.directory), not this one: \(isAuthority ? "--node-directory" : "--directory") sets a node up there"
            )
        }
        if isAuthority, invocation.text(.listenMesh) == nil, addresses.advertisedMesh == nil, addresses.mesh.isLoopback {
            Output.note(
                "warning: this machine has no default route, so the mesh port is on loopback, where no other machine reaches it: set listen.mesh in node.json5"
            )
        }
        let report = report(unit, invocation)
        Output.write(invocation.flag(.json) ? try encode(report) : text(report))
    }

    private func report(_ unit: SystemdUnit, _ invocation: Invocation) -> Report {
        let leaf = (try? EncodedCertificates.decode(response.certificates, atMost: JoinResponse.maxCertificates))?.first
        let scheme = addresses.api.isLoopback ? "http" : "https"
        return Report(
            federation: response.federation, site: response.site, node: response.node, directory: folder.path,
            configuration: folder.configurationFile, certificateExpires: Timestamp.text(seconds: leaf?.notAfter ?? 0),
            api: addresses.advertisedAPI ?? "\(scheme)://\(addresses.api)",
            mesh: "https://\(addresses.advertisedMesh?.description ?? addresses.mesh.description)",
            models: NodeFile.models(detected).map(\.id), operatorTokenFile: folder.operatorTokenFile,
            systemdUnit: invocation.flag(.systemd) ? unit.path : nil,
            start: invocation.flag(.systemd) ? unit.command : folder.startCommand)
    }

    private func text(_ report: Report) -> String {
        var out = isAuthority ? "founded" : "joined"
        out += " \(report.federation) as \(report.site)/\(report.node); the certificate is valid until "
        out += "\(report.certificateExpires) and renews itself\n"
        var table = Table(["", ""])
        for server in detected.servers {
            table.add(["  found \(server.url)", server.summary])
        }
        if detected.servers.isEmpty {
            table.add(["  no inference server found", "meshnode add URL offers one"])
        }
        if let scheduler = detected.scheduler {
            table.add([
                "  found \(scheduler)", "meshnode add ORG/MODEL --scheduler \(scheduler.lowercased()) runs a model there",
            ])
        }
        if detected.globusClient != nil { table.add(["  found credentials for Globus", "see globusCompute in node.json5"]) }
        if !offersModels { table.add(["  models", "for this site only; offerModels in node.json5 changes that"]) }
        table.add(["  mesh port", report.mesh])
        table.add(["  API", report.api])
        table.add(["  configuration", "\(report.configuration), checked"])
        table.add(["  operator's token", report.operatorTokenFile])
        if !isAuthority { table.add(["  once it runs", "meshnode status says whether other sites reach it"]) }
        out += table.text.split(separator: "\n", omittingEmptySubsequences: true).map { "\($0)\n" }.joined()
        return out + "start it:\n  \(report.start)\n"
    }
}

/// A systemd unit for a node: a system unit if root creates it, otherwise a user unit.
struct SystemdUnit {
    let federation: String
    let site: String
    let node: String
    let folder: JoinFolder
    /// Whether the node runs a setuid program, as the commands of PBS do to authenticate.
    var needsPrivileges = false
    /// The only machine on which it starts. All login nodes of a cluster read a user's units from the same home.
    var host: String?
    /// The `PATH` that has the scheduler's commands.
    var searchPath: String?
    let isSystemUnit = geteuid() == 0

    var name: String { "meshnode-\(site)-\(node).service" }
    var path: String { "\(folder.path)/\(name)" }

    /// The command that enables and starts the unit.
    var command: String {
        isSystemUnit ? "systemctl enable --now \(path)" : "systemctl --user enable --now \(path)"
    }

    /// Renders the unit file (systemd.service(5)). The node finishes its in-flight requests and exits within 30 s of SIGTERM.
    func render() -> String {
        let condition = host.map { "\nConditionHost=\($0)" } ?? ""
        // systemd expands no variables in this setting.
        let environment = searchPath.map { "\nEnvironment=" + Self.quoted("PATH=\($0)").replacing("$$", with: "$") } ?? ""
        return """
            [Unit]
            Description=MeshNode \(site)/\(node) of \(federation)
            Documentation=file:\(folder.configurationFile.replacing("%", with: "%%"))
            Wants=network-online.target
            After=network-online.target\(condition)

            [Service]
            Type=notify
            ExecStart=\(Self.quoted(ChildProcess.executablePath)) serve --config \(Self.quoted(folder.configurationFile))
            ExecReload=\(Self.quoted(ChildProcess.executablePath)) check \(Self.quoted(folder.configurationFile))
            ExecReload=/bin/kill -HUP $MAINPID
            Restart=on-failure
            RestartSec=5
            TimeoutStopSec=45
            WatchdogSec=60
            LimitNOFILE=65536
            NoNewPrivileges=\(needsPrivileges ? "no" : "yes")
            UMask=0077\(environment)

            [Install]
            WantedBy=\(isSystemUnit ? "multi-user.target" : "default.target")

            """
    }

    /// Quotes an argument for systemd and escapes specifiers and variables.
    private static func quoted(_ text: String) -> String {
        var out = "\""
        for character in text {
            switch character {
            case "\"", "\\": out += "\\" + String(character)
            case "\n": out += "\\n"
            case "%": out += "%%"
            case "$": out += "$$"
            default: out.append(character)
            }
        }
        return out + "\""
    }
}
