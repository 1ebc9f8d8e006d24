/// Finds what in a model's command keeps a shared job from confining its server to its GPUs, or from stopping it.
///
/// It sees the words of shell strings, but not the contents of scripts.
struct ServerCommand {
    private static let containerClients: Set = ["docker", "docker-compose", "podman", "podman-hpc", "nerdctl"]
    private static let remoteLaunchers: Set = [
        "mpiexec", "mpirun", "aprun", "jsrun", "pbsdsh", "pbs_tmrsh", "ssh", "systemd-run", "kubectl", "sudo",
    ]
    private static let imageRunners: Set = ["apptainer", "singularity"]
    private static let cleaningOptions: Set = ["--cleanenv", "-e", "--containall", "-C", "--compat"]
    private static let gpuVariables = ["CUDA_VISIBLE_DEVICES", "HIP_VISIBLE_DEVICES", "ZE_AFFINITY_MASK"]

    private let arguments: [String]
    /// The arguments, split further as a shell would roughly do.
    private let words: [String]

    init(_ arguments: [String]) {
        self.arguments = arguments
        words = arguments.flatMap { $0.split { $0.isWhitespace || ";&|()'\"`".contains($0) } }.map { String($0) }
    }

    /// Each says why and what to do, and follows the name of the setting.
    func warnings(hasAllGPUs: Bool) -> [String] {
        var warnings = containerWarnings
        if !hasAllGPUs, program(among: ["srun"]) != nil {
            warnings.append(
                "uses srun, which sets the GPU variables anew, so the server may take the GPUs of other models. "
                    + "Start the server without srun, or give the model all GPUs of the job")
        }
        if let launcher = program(among: Self.remoteLaunchers) {
            warnings.append(
                "uses \(launcher), so the server may not get its GPU variables, and may keep its GPUs after it is stopped. "
                    + "Start the server without \(launcher), or give the model jobs of its own")
        }
        if let runner = program(among: Self.imageRunners), !passesGPUVariable,
            let option = words.drop(while: { Self.name(of: $0) != runner }).first(where: Self.cleaningOptions.contains)
        {
            warnings.append(
                "uses \(runner) \(option), which drops the GPU variables, so the server may take the GPUs of other models. "
                    + "Leave \(option) out, or pass --env CUDA_VISIBLE_DEVICES=$CUDA_VISIBLE_DEVICES through a shell")
        }
        return warnings
    }

    private var containerWarnings: [String] {
        guard let client = program(among: Self.containerClients) else { return [] }
        var warnings: [String] = []
        if !isContainerKnown {
            warnings.append(
                "uses \(client) in a way that hides the container's id, so the server may keep its GPUs after it is stopped. "
                    + "Begin the command with the client and \"run\" as two strings, without a shell, compose or --cidfile")
        }
        if !passesGPUVariable, !words.contains("--env-host") {
            warnings.append(
                "gives the container of \(client) no GPU variable, so the server may take the GPUs of other models. "
                    + "Add \"-e\", \"CUDA_VISIBLE_DEVICES\" without a value, or HIP_VISIBLE_DEVICES or ZE_AFFINITY_MASK")
        }
        return warnings
    }

    /// Whether `strays.py` learns the container's id.
    private var isContainerKnown: Bool {
        guard let run = arguments.firstIndex(of: "run") else { return false }
        let client = arguments[..<run].filter { !$0.contains("=") }.map(Self.name).filter { $0 != "env" }
        return Self.containerClients.contains(client.first ?? "")
            && !client.contains { $0.hasSuffix("compose") || $0 == "exec" }
            && !arguments.contains { $0.hasPrefix("--cidfile") }
    }

    /// A fixed value, as in `CUDA_VISIBLE_DEVICES=0`, does not count.
    private var passesGPUVariable: Bool {
        Self.gpuVariables.contains { variable in
            words.contains { $0.hasSuffix(variable) || $0.contains("$\(variable)") || $0.contains("${\(variable)") }
        }
    }

    private func program(among names: Set<String>) -> String? {
        words.filter { !$0.contains("=") }.map(Self.name).first(where: names.contains)
    }

    private static func name(of path: String) -> String { String(path.split(separator: "/").last ?? "") }
}
