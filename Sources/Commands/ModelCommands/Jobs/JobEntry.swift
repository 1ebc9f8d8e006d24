import Base
import Configuration

/// The parts of an entry or of an endpoint's recipe that run vLLM as a job.
enum JobEntry {
    static let coresPerGPU = 4

    /// What a job asks of its scheduler, and how it finds vLLM.
    struct Resources {
        var scheduler: JobBackend.Scheduler
        var account: String?
        var queue: String?
        /// A Python environment.
        var environment: String?
        /// Shell commands that run before that is activated.
        var setup: String?
        /// Further options of `sbatch` or `qsub`.
        var options: [String] = []
        var walltimeSeconds: Int?

        /// Those of `setup`, `options` and `walltimeSeconds` that it needs.
        func settings(gpus: Int) -> [Setting] {
            var settings: [Setting] = []
            let commands = [setup, environment.map(Self.activation)].compactMap(\.self)
            if !commands.isEmpty { settings.append(Setting("setup", .text(commands.joined(separator: "\n")))) }
            guard scheduler != .local else { return settings }
            settings.append(Setting("options", .texts((scheduler == .pbs ? pbs(gpus: gpus) : slurm(gpus: gpus)) + options)))
            if let walltimeSeconds { settings.append(Setting("walltimeSeconds", .integer(walltimeSeconds))) }
            return settings
        }

        private static func activation(_ folder: String) -> String {
            let word = folder.hasPrefix("~/") ? "~/" + shellWord(String(folder.dropFirst(2))) : shellWord(folder)
            // Conda's environments have no script of their own.
            let lacksScript = FileText.exists("\(folder)/bin") && !FileText.exists("\(folder)/bin/activate")
            return lacksScript ? #"export PATH=\#(word)/bin:"$PATH""# : "source \(word)/bin/activate"
        }

        /// What `options` ask for in their own way is left out.
        private func slurm(gpus: Int) -> [String] {
            func isGiven(_ names: String...) -> Bool { options.contains { names.contains(where: $0.hasPrefix) } }
            let hasGPUs = isGiven("--gpus", "-G") || isGiven("--gres") && options.contains { $0.contains("gpu") }
            var words = [account.map { "--account=\($0)" }, queue.map { "--partition=\($0)" }, "--nodes=1"].compactMap(
                \.self)
            if gpus > 0, !hasGPUs { words.append("--gpus-per-node=\(gpus)") }
            if gpus > 0, !isGiven("--cpus-per-", "-c") { words.append("--cpus-per-task=\(gpus * coresPerGPU)") }
            return words
        }

        private func pbs(gpus: Int) -> [String] {
            let words = (account.map { ["-A", $0] } ?? []) + (queue.map { ["-q", $0] } ?? [])
            guard !options.contains(where: { $0.contains("select=") }) else { return words }
            return words + ["-l", gpus > 0 ? "select=1:ncpus=\(gpus * coresPerGPU):ngpus=\(gpus)" : "select=1"]
        }
    }

    /// - Parameter options: further arguments of `vllm serve`.
    static func command(weights: String, model: String, gpus: Int, options: [String]) -> [String] {
        ["vllm", "serve", weights, "--served-model-name", model, "--uds", "{socket}"]
            + (gpus > 1 ? ["--tensor-parallel-size", "\(gpus)"] : []) + options
    }

    /// The backend of a model whose own jobs an endpoint submits.
    static func backend(atEndpoint endpoint: String) -> [Setting] {
        [
            Setting("kind", "globusCompute"), Setting("style", .text(JobBackend.globusStyle)),
            Setting("endpoint", .text(endpoint)),
        ]
    }

    /// Nil if a server with these options takes requests with tools.
    static func missingToolOptions(in options: [String]) -> String? {
        let missing = ["--enable-auto-tool-choice", "--tool-call-parser"].filter { !has($0, in: options) }
        return missing.isEmpty ? nil : missing.joined(separator: " and ")
    }

    /// vLLM also takes underscores, and a value after `=`.
    static func has(_ option: String, in options: [String]) -> Bool {
        options.contains { $0.prefix { $0 != "=" }.replacing("_", with: "-") == option }
    }
}
