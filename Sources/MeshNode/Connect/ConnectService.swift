import Glibc
import Transport
import Trust

/// Runs `meshnode connect` in the background: as a systemd user service, or else detached.
struct ConnectService {
    let files: ConnectFiles

    private static let unit = "meshnode-connect.service"
    /// What the service needs of the user's environment.
    private static let variables = [
        "XDG_CONFIG_HOME", "MESHNODE_CA", "HTTPS_PROXY", "https_proxy", "ALL_PROXY", "all_proxy", "NO_PROXY", "no_proxy",
        FIPSRequirement.variable,
    ]

    private var unitDirectory: String { files.directory.dropLast("meshnode".count) + "systemd/user" }
    private var unitFile: String { "\(unitDirectory)/\(Self.unit)" }
    private var tokenFile: String { files.ofThisMachine("token") }

    /// Returns when it answers.
    func start(node: String, token: String?) throws(CommandFailure) {
        // A port that has to change does so here, where the user reads of it.
        try files.listen().1.close()
        if let token { try files.write(token, to: tokenFile) }
        let arguments = ["connect", "--node", node] + (token == nil ? [] : ["--token-file", tokenFile])
        var log = "journalctl --user -u \(Self.unit)"
        var child: ChildProcess?
        if install(arguments) {
            Output.note("installed \(unitFile); to keep it running after you log out: loginctl enable-linger")
        } else {
            log = files.ofThisMachine("log")
            truncate(log, 0)
            child = try ChildProcess.start(
                "connect", ChildProcess.ownPath, arguments, passing: Self.variables, output: log, isDetached: true)
        }
        for _ in 0..<300 {
            if (try? ConnectCommand.ask(files)) != nil { return }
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
            guard let given = Environment.value(name) else { return nil }
            // The service starts in the home directory.
            let value = name == "MESHNODE_CA" ? ConfigurationFile.absolute(given) : given
            return quoted("\(name)=\(value)")
        }
        let text = """
            [Unit]
            Description=MeshNode: one local address for the federation

            [Service]
            ExecStart=\(([ChildProcess.ownPath] + arguments.map { $0.replacing("$", with: "$$") }).map(quoted).joined(separator: " "))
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
