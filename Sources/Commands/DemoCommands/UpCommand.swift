import BackendsSettings
import Base
import CLinux
import CommandLine
import Glibc
import Gossip
import OperatingSystem

/// `meshnode up topology/NAME.json5`: runs a federation on this machine until a signal ends it.
package enum UpCommand {
    package static func run(_ invocation: Invocation) throws(CommandFailure) {
        let path = invocation.positional(CommandSpecification.topology) ?? ""
        let topology = try orFail(exitCode: 2) { try Topology.load(path: path) }
        let supervisor = try Supervisor(
            topology,
            Supervisor.Options(
                stateDirectory: invocation.text(.state), readyFile: invocation.text(.readyFile),
                restarts: invocation.flag(.restart)))
        try supervisor.start()
        var text = "federation \(topology.federation) is ready\n"
        for node in supervisor.files.nodes { text += "  \(node.id)  API \(node.api)  console \(node.api)/mesh/console\n" }
        text += "certificates: \(supervisor.files.authorityFile)\n"
        if invocation.text(.readyFile) == nil {
            text += "static tokens: user \(supervisor.files.tokens.user)  viewer \(supervisor.files.tokens.viewer)"
            text += "  operator \(supervisor.files.tokens.operate)\n"
        }
        Output.write(text + "Ctrl-C stops everything\n")
        try supervisor.runUntilSignal()
    }
}

/// `meshnode demo`: runs three sites on this machine, with a real model if one is installed, and suggests what to try.
package enum DemoCommand {
    package static func run(_ invocation: Invocation) throws(CommandFailure) {
        let real = RealModel.find()
        var companions: [ChildProcess] = []
        if let real {
            printLine("starting a real model (llama.cpp, SmolLM2 135M) at two sites")
            companions = try real.start()
        }
        let supervisor: Supervisor
        do throws(CommandFailure) {
            supervisor = try Supervisor(topology(real), Supervisor.Options())
            for child in companions { supervisor.adopt(child) }
            try supervisor.start()
        } catch {
            for child in companions { kill(child.pid, SIGKILL) }
            throw error
        }
        Output.write(instructions(supervisor.files, supervisor.pids, real))
        try supervisor.runUntilSignal()
    }

    // MARK: The federation

    /// Three sites of different speeds; A lacks the model that B and C share. If Python is available to run our function, C serves it through
    /// emulated Globus Compute, so that the demo covers the whole path.
    private static func topology(_ real: RealModel?) -> Topology {
        func simulated(_ id: String, tokensPerSecond: Double, slots: Int) -> Topology.Model {
            let options = SimulatedServerOptions(
                timeToFirstTokenSeconds: 0.1, tokensPerSecond: tokensPerSecond, slots: slots)
            var model = Topology.Model(id: id, backend: .simulated(options))
            // The users' page recognizes the first words, and warns beside a table's answers.
            model.description.summary = "This model is simulated: its answers are random."
            return model
        }
        func shared(_ index: Int) -> Topology.Model {
            guard let real else { return simulated(sharedName(nil), tokensPerSecond: index == 0 ? 60 : 30, slots: 4) }
            return Topology.Model(
                id: RealModel.name, backend: .external(.openAI(.at("http://127.0.0.1:\(real.ports[index])/v1"))))
        }
        /// The same model, reached through Globus Compute tasks instead of a direct connection.
        func behindGlobus(_ model: Topology.Model) -> Topology.Model {
            guard hasPython else { return model }
            let server: EmulatedEndpoint.Server
            switch model.backend {
            case .external(.openAI(let backend)): server = .url(backend.url)
            case .simulated(let simulated): server = .simulated(simulated)
            default: return model
            }
            var model = model
            model.backend = .emulatedGlobus(
                EmulatedEndpoint(server: server, backend: .with(slots: 4)))
            return model
        }
        let chat = smallName
        return Topology(
            federation: "demo",
            sites: [
                Topology.Site(
                    site: "argonne", nodes: [Topology.Node(node: "a1")],
                    models: [simulated(chat, tokensPerSecond: 40, slots: 4)]),
                Topology.Site(
                    site: "oakridge", nodes: [Topology.Node(node: "b1")],
                    models: [simulated(chat, tokensPerSecond: 80, slots: 8), shared(0)]),
                Topology.Site(
                    site: "nersc", nodes: [Topology.Node(node: "c1")],
                    models: [simulated(chat, tokensPerSecond: 20, slots: 2), behindGlobus(shared(1))]),
            ])
    }

    private static let smallName = "chat-small"

    private static var hasPython: Bool { isOnPath("python3") }

    private static func sharedName(_ real: RealModel?) -> String { real == nil ? "chat-large" : RealModel.name }

    // MARK: What to try

    private static func instructions(_ files: FederationFiles, _ pids: [NodeID: pid_t], _ real: RealModel?) -> String {
        let a = files.nodes[0]
        let model = sharedName(real)
        let curlCommand =
            #"curl -si \#(a.api)/v1/chat/completions -H "Authorization: Bearer \#(files.tokens.user)" -d '{"model":"\#(model)","temperature":0,"#
            + #""max_tokens":24,"messages":[{"role":"user","content":"Name the capital of France."}]}'"#
        let filter = "grep -iE 'x-mesh|content'"
        let firstAnswer = shellQuoted(files.directory + "/first-answer")
        let pidOfSite = files.nodes.dropFirst().compactMap { node in
            pids[node.id].map { "/^X-Mesh-Site: \(node.id.site)/ {print \($0)}" }
        }
        var text = "\nOpen \(a.api)/ in a browser, and enter the access token \(files.tokens.user)\n"
        text += "\nThree sites are up: argonne (A), oakridge (B), nersc (C). \(model) is at B and C only.\n"
        if hasPython {
            text +=
                "C reaches it through Globus Compute, emulated here: each request is a Globus task that a Python process runs.\n"
        }
        let simulated = real == nil ? "All models are simulated" : "\(model) is a real model, and \(smallName) is simulated"
        text += "\(simulated). A simulated answer is random words, and begins with [simulated].\n"
        text +=
            "Console: \(a.api)/mesh/console with the access token \(files.tokens.viewer)\n\nPaste these, one after the other, into another terminal:\n\n"
        text += "# 1. Ask A for what only B and C have; X-Mesh-Site says who answered:\n"
        text += "\(curlCommand) | tee \(firstAnswer) | \(filter)\n\n"
        text += "# 2. See how A decides:\n"
        text +=
            "MESHNODE_TOKEN=\(files.tokens.viewer) \(shellQuoted(ChildProcess.executablePath)) route \(model) --node \(a.api)\n\n"
        text += "# 3. Kill the site that answered, without a warning:\n"
        text += "kill -9 $(awk '\(pidOfSite.joined(separator: " "))' \(firstAnswer))\n\n"
        text += "# 4. Ask again; the other site answers:\n\(curlCommand) | \(filter)\n\nCtrl-C here stops everything.\n"
        return text
    }

    private static func printLine(_ text: String) { Output.write(text + "\n") }
}

/// The real model server that `scripts/real-llm prepare` installs beside the program.
struct RealModel {
    static let name = "smollm2-135m-instruct"

    let script: String
    let ports: [Int]

    /// Searches upward from the executable's directory. Returns nil if the model is not installed.
    static func find() -> RealModel? {
        var folder = ChildProcess.executablePath[...]
        for _ in 0..<6 {
            guard let slash = folder.lastIndex(of: "/") else { return nil }
            folder = folder[..<slash]
            let script = String(folder) + "/scripts/real-llm"
            if access(script, X_OK) == 0 {
                guard isInstalled(script), let first = freePort(), let second = freePort() else { return nil }
                return RealModel(script: script, ports: [first, second])
            }
        }
        return nil
    }

    private static func isInstalled(_ script: String) -> Bool {
        guard let child = try? ChildProcess.start("real-llm", script, ["available"], output: "/dev/null") else {
            return false
        }
        var status: Int32 = 0
        return waitpid(child.pid, &status, 0) == child.pid && mesh_wait_status_exit(status) == 0
    }

    func start() throws(CommandFailure) -> [ChildProcess] {
        var children: [ChildProcess] = []
        for port in ports {
            children.append(
                try ChildProcess.start(
                    "real model on port \(port)", script, ["run", "--port", String(port)], output: "/dev/null"))
        }
        return children
    }
}

extension OpenAIBackend {
    fileprivate static func at(_ url: String) -> Self {
        var backend = initial
        backend.url = url
        return backend
    }
}

extension GlobusComputeBackend {
    fileprivate static func with(slots: Int) -> Self {
        var backend = initial
        backend.slots = slots
        return backend
    }
}
