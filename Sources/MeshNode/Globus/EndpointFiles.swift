import Client
import ClientSetup
import Configuration
import Globus
import Host

/// What a login node needs for one model: the files of `deploy/globus` filled in, and the model's entry for the node's configuration.
struct EndpointFiles {
    /// Whether Globus only starts and stops jobs. Otherwise each request is a task.
    var runsJobs: Bool
    var isSlurm: Bool
    var model: String
    /// What `vllm serve` loads: a repository or a path.
    var weights: String
    /// Its further arguments.
    var serverOptions: [String]
    var account: String
    var queue: String
    /// The Python environment that has vLLM and the endpoint's agent.
    var environment: String
    var gpus: Int
    var walltimeHours: Int

    private static let statusEndpoint = "meshnode-status"
    private static let jobsEndpoint = "meshnode-jobs"
    private static let coresPerGPU = 4

    /// Whether a value needs no quoting in YAML, Jinja or the shell.
    static func needsNoQuoting(_ value: String) -> Bool {
        !value.isEmpty && value.first != "-" && value.allSatisfy(isPlain)
    }

    private static func isPlain(_ character: Character) -> Bool {
        character.isASCII && (character.isLetter || character.isNumber || "._-/:@+,~".contains(character))
    }

    /// Splits a line into words as a shell does, without expanding anything.
    ///
    /// - Returns: nil if a quotation does not end, or there is a control character.
    static func words(of line: String) -> [String]? {
        var (words, word, quote, isEscaped) = ([String](), String?.none, Character?.none, false)
        for character in line {
            if isEscaped {
                if quote != nil, !#"\"$`"#.contains(character) { word?.append("\\") }
                if !character.isNewline { word = (word ?? "") + String(character) }
                isEscaped = false
            } else if character == "\\", quote != "'" {
                isEscaped = true
            } else if character == quote {
                quote = nil
            } else if quote == nil, character == "'" || character == "\"" {
                (quote, word) = (character, word ?? "")
            } else if quote == nil, character.isWhitespace {
                if let finished = word.take() { words.append(finished) }
            } else {
                word = (word ?? "") + String(character)
            }
        }
        if let word { words.append(word) }
        let isText = words.allSatisfy { $0.unicodeScalars.allSatisfy { $0.properties.generalCategory != .control } }
        return quote == nil && !isEscaped && isText ? words : nil
    }

    var label: String { EndpointTemplates.label(of: model) }

    /// The endpoints' names and templates.
    var endpoints: [(name: String, template: String)] {
        guard runsJobs else { return [(label, taskTemplate), (Self.statusEndpoint, EndpointTemplates.login)] }
        return [(Self.jobsEndpoint, EndpointTemplates.jobs.replacing("=SCHEDULER", with: isSlurm ? "=slurm" : "=pbs"))]
    }

    /// What the model's jobs run, for the folder `MESHNODE_JOBS`; nil if its requests are tasks.
    var recipe: String? {
        guard runsJobs else { return nil }
        let command =
            [
                "vllm", "serve", weights, "--served-model-name", model, "--uds", "{socket}", "--tensor-parallel-size",
                "\(gpus)",
            ]
            + serverOptions
        let cores = gpus * Self.coresPerGPU
        let options =
            isSlurm
            ? [
                "--account=\(account)", "--partition=\(queue)", "--nodes=1", "--gpus-per-node=\(gpus)",
                "--cpus-per-task=\(cores)",
            ]
            : ["-A", account, "-q", queue, "-l", "select=1:ncpus=\(cores):ngpus=\(gpus)"]
        return """
            {
              "setup": \(Quoting.json("source \(environment)/bin/activate")),
              "command": [\(command.map(Quoting.json).joined(separator: ", "))],
              "options": [\(options.map(Quoting.json).joined(separator: ", "))],
              "walltimeSeconds": \(walltimeHours * 3600)
            }

            """
    }

    private var taskTemplate: String {
        let seconds = walltimeHours * 3600
        let drain = max(seconds - 3600, seconds / 3)
        // Jinja would act on an opening brace, as in a JSON value.
        let options = serverOptions.map { word in
            " "
                + (!word.isEmpty && word.allSatisfy(Self.isPlain)
                    ? word : shellQuoted(word).replacing("{", with: "{{ '{'|safe }}"))
        }
        let replacements = [
            (#""LABEL""#, #""\#(label)""#), (#"account: "ACCOUNT""#, #"account: "\#(account)""#),
            (#"partition: "PARTITION""#, #"partition: "\#(queue)""#), (#"queue: "QUEUE""#, #"queue: "\#(queue)""#),
            ("source ENVIRONMENT", "source \(environment)"),
            ("serve MODEL", "serve \(weights) --served-model-name \(model)"),
            ("gpus_per_node: 4", "gpus_per_node: \(gpus)"), ("ngpus=4", "ngpus=\(gpus)"),
            ("_per_node: 16", "_per_node: \(gpus * Self.coresPerGPU)"),
            (#"walltime: "12:"#, #"walltime: "\#(walltimeHours):"#),
            ("drain_period: 39600", "drain_period: \(drain)"), ("+ 37800", "+ \(max(drain - 1800, drain / 2))"),
            ("--tensor-parallel-size 4", "--tensor-parallel-size \(gpus)" + options.joined()),
        ]
        return replacements.reduce(isSlurm ? EndpointTemplates.slurm : EndpointTemplates.pbs) {
            $0.replacing($1.0, with: $1.1)
        }
    }

    /// The `models` of a node's configuration.
    var configuration: String {
        let jobs = """
                servers: { min: 0, max: 1 },
                backend: { kind: "globusCompute", style: "job", endpoint: "UUID of \(Self.jobsEndpoint)" },
            """
        let tasks = """
                backend: {
                  kind: "globusCompute",
                  endpoint: "UUID of \(label)",
                  server: { url: "unix:/proc/self/cwd/vllm.sock", keyEnvironment: "VLLM_API_KEY" },
                  slots: 32,
                  jobIdleSeconds: 7200,
                  status: { endpoint: "UUID of \(Self.statusEndpoint)" },
                },
            """
        return """
              models: [{
                id: "\(model)",
            \(runsJobs ? jobs : tasks)
                // Other sites whose users may start a job; "*": all.
                start: { sites: [] },
              }],

            """
    }
}
