import Globus

/// One model's endpoint: the template of `deploy/globus` filled in, and the model's entry for the node's configuration.
struct EndpointFiles {
    var isSlurm: Bool
    var model: String
    /// What `vllm serve` loads: a repository or a path.
    var weights: String
    var account: String
    var queue: String
    /// The Python environment that has vLLM and the endpoint's agent.
    var environment: String
    var gpus: Int
    var walltimeHours: Int

    /// The engine's `label`, which Parsl puts into the names of its jobs.
    static func label(of model: String) -> String {
        String(model.map { $0.isASCII && ($0.isLetter || $0.isNumber || $0 == "." || $0 == "_") ? $0 : "-" })
    }

    /// Whether a value means itself in YAML, Jinja and the shell alike.
    static func isPlain(_ value: String) -> Bool {
        !value.isEmpty && value.first != "-"
            && value.allSatisfy { $0.isASCII && ($0.isLetter || $0.isNumber || "._-/:@+,~".contains($0)) }
    }

    var label: String { Self.label(of: model) }

    var template: String {
        let seconds = walltimeHours * 3600
        let replacements = [
            (#""LABEL""#, #""\#(label)""#), (#"account: "ACCOUNT""#, #"account: "\#(account)""#),
            (#"partition: "PARTITION""#, #"partition: "\#(queue)""#), (#"queue: "QUEUE""#, #"queue: "\#(queue)""#),
            ("source ENVIRONMENT", "source \(environment)"),
            ("serve MODEL", "serve \(weights) --served-model-name \(model)"),
            ("gpus_per_node: 4", "gpus_per_node: \(gpus)"), ("ngpus=4", "ngpus=\(gpus)"),
            ("--tensor-parallel-size 4", "--tensor-parallel-size \(gpus)"),
            (#"walltime: "12:"#, #"walltime: "\#(walltimeHours):"#),
            ("drain_period: 39600", "drain_period: \(max(seconds - 3600, seconds / 3))"),
        ]
        return replacements.reduce(isSlurm ? EndpointTemplates.slurm : EndpointTemplates.pbs) {
            $0.replacing($1.0, with: $1.1)
        }
    }

    /// The `models` of a node's configuration.
    var configuration: String {
        """
          models: [{
            id: "\(model)",
            backend: {
              kind: "globusCompute",
              endpoint: "UUID of \(label)",
              server: { url: "http://127.0.0.1:8000", keyEnvironment: "VLLM_API_KEY" },
              slots: 32,
              jobIdleSeconds: 7200,
              status: { endpoint: "UUID of \(GlobusSetupCommand.loginEndpoint)" },
            },
            // Other sites whose users may start a job; "*": all.
            start: { sites: [] },
          }],

        """
    }
}
