import Base
import Configuration

/// The parts of an entry or of an endpoint's recipe that run vLLM as a job.
enum JobEntry {
    static let coresPerGPU = 4
    /// Without it, vLLM does not say how many of a prompt's tokens were cached.
    private static let cacheReport = "--enable-prompt-tokens-details"

    /// - Parameter options: further arguments of `vllm serve`.
    static func command(weights: String, model: String, gpus: Int, options: [String]) -> [String] {
        ["vllm", "serve", weights, "--served-model-name", model, "--uds", "{socket}"]
            + (gpus > 1 ? ["--tensor-parallel-size", "\(gpus)"] : []) + options
            + (has(cacheReport, in: options) || has("--no-enable-prompt-tokens-details", in: options) ? [] : [cacheReport])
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
