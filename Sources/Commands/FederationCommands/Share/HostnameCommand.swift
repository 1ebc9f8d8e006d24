import APITypes
import ClientCommands
import CommandLine
import Configuration
import NodeFolder
import OperatingSystem
import Transport
import Trust

/// `meshnode hostname NAME`: certifies a node for another name, and advertises it.
package enum HostnameCommand {
    package static func run(_ invocation: Invocation) throws(CommandFailure) {
        let given = invocation.positional(CommandSpecification.hostName) ?? ""
        guard let name = HostAndPort.host(inAnyForm: given.lowercased()), WebAddress(url(name, port: 1))?.isLoopback == false
        else {
            throw CommandFailure(
                exitCode: 2,
                message:
                    "hostname: found \(Quoting.excerpt(given)); allowed: a name or address on the network, such as gpu1.example.org"
            )
        }
        let path = ConfigurationFile.absolute(invocation.text(.config) ?? "")
        _ = try ConfigurationLoader.load(path)
        var editor = try NodeFileEditor(locking: path)
        defer { withExtendedLifetime(editor) {} }
        let configuration = try ConfigurationLoader.read(path)
        guard let tls = configuration.tls, let files = tls.issuer, let authority = try orFail({ try tls.authority() }) else {
            throw CommandFailure(
                exitCode: 1,
                message:
                    "this node does not certify its API itself (tls.issuer): change advertise.api in \(path), and run meshnode doctor"
            )
        }
        let url = url(name, port: WebAddress(configuration.apiURL)?.port ?? configuration.listen.api.port)
        guard url != configuration.apiURL || !authority.covers(name) else {
            return Output.write("the node is at \(url) already: nothing has changed\n")
        }
        try editor.set("api", of: "advertise", to: Quoting.json(url))
        var root: Certificate?
        if !authority.covers(name) {
            guard authority.scopes.flatMap(\.names).count < APIAuthority.maxNames else {
                throw CommandFailure(
                    exitCode: 1,
                    message: "the node has \(APIAuthority.maxNames) names, which is the limit: delete old ones from "
                        + (tls.names.isEmpty ? files.certificateFile : "tls.names"))
            }
            if authority.scopes[0].root == nil {
                try editor.set("names", of: "tls", to: "[\(Quoting.list(tls.names + [name]))]")
            } else {
                root = try authority.addRoot(for: name, to: files.certificateFile)
            }
        }
        try editor.save()
        try PackagedService.transferOwnership(JoinFolder(ConfigurationFile.directory(of: path)), also: [editor.backup])
        let isRunning = try reloadIfRunning(configuration, path, invocation)
        Output.write("the node is at \(url)\(isRunning ? "" : " from its next start"); its earlier names keep working\n")
        guard let root else { return }
        Output.write(
            "those who use the new name need its certificate, from the page; "
                + "\(OfferedRoot.describe(fingerprint: Digest.hex(root.thumbprint)))\n"
        )
    }

    private static func url(_ host: String, port: Int) -> String { "https://\(HostAndPort(host: host, port: port))" }

    private static func reloadIfRunning(_ configuration: NodeConfiguration, _ path: String, _ invocation: Invocation)
        throws(CommandFailure) -> Bool
    {
        guard let node = RunningNode(configuration, path: path, invocation) else { return false }
        do throws(CommandFailure) { _ = try node.reload() } catch {
            throw CommandFailure(exitCode: 1, message: "\(path) is changed, but the node needs a reload: \(error.message)")
        }
        return true
    }
}
