import BackendsSettings
import Base
import ClientCommands
import CommandLine
import Configuration
import Glibc
import NodeFolder
import OperatingSystem
import Storage
import Transport
import Trust

/// The machine on which `share` runs: a group's own, or a login node that strangers use too.
struct SharingMachine {
    /// `Slurm` or `PBS`.
    let scheduler: String?
    /// What shows that this is a login node; nil if nothing does.
    let signOfLoginNode: String?

    init(_ folder: JoinFolder) throws(CommandFailure) {
        let scheduler = try DetectedServices.probeMachine(servers: []).scheduler
        let shared = [folder.path, Environment.value("HOME")].compactMap { $0.flatMap { SharedFileSystem.under($0) } }.first
        self.scheduler = scheduler
        signOfLoginNode = scheduler.map { "it has \($0)" } ?? shared.map { "your home is on \($0.name)" }
    }

    var isLoginNode: Bool { signOfLoginNode != nil }

    /// What to do with a node that has started.
    func welcome(_ configuration: NodeConfiguration) -> String {
        let address = WebAddress(configuration.apiURL)
        let names = ((try? configuration.tls?.authority())?.scopes.flatMap(\.names) ?? []).filter { $0 != address?.host }
        // An address that this machine has lost is no way to it.
        let current = names.filter { !HostAndPort.isAddress($0) || ListenAddress(address: $0, port: 0).bindProblem == nil }
        let others = current.isEmpty ? "" : " (also as \(current.joined(separator: ", ")))"
        var lines = ["the page is at \(configuration.apiURL)\(others)"]
        if isLoginNode, address?.isLoopback == true {
            lines += ["to reach it from your own computer, run there:", "  \(tunnelCommand(to: configuration.listen.api))"]
        }
        if configuration.models.isEmpty {
            lines.append("the node has no models yet; to add some, run in another terminal:")
            lines += addArguments.map { "  \(Invocation.program) add \($0)" }
        }
        lines += ["nobody gets in without a key; to let someone in, run in another terminal:", "  \(Self.inviteCommand)"]
        return lines.map { "\($0)\n" }.joined()
    }

    static var inviteCommand: String { "\(Invocation.program) users add NAME" }

    private var addArguments: [String] {
        let service = "URL --key-file FILE"
        if let name = scheduler?.lowercased() {
            return [service, "ORG/MODEL --scheduler \(name) --account ACCOUNT --queue QUEUE --environment DIR"]
        }
        let hasGPUs = !isLoginNode && ["nvidia-smi", "rocm-smi"].contains(where: isOnPath)
        return hasGPUs ? [service, "ORG/MODEL --scheduler local --environment DIR"] : [service]
    }

    private func tunnelCommand(to api: ListenAddress) -> String {
        let user = getpwuid(geteuid()).map { String(cString: $0.pointee.pw_name) } ?? "USER"
        return "ssh -N -L \(shellWord("\(api.port):\(api)")) \(shellWord(user))@\(MachineNames.all.first ?? "HOST")"
    }
}
