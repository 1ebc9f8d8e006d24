import Base
import Configuration
import Globus
import NodeFolder
import OperatingSystem

/// What a login node needs: the files of `deploy/globus` filled in, and a model's recipe and entry.
struct EndpointFiles {
    struct Model {
        var id: String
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

        var label: String { EndpointTemplates.label(of: id) }
    }

    /// Whether Globus only starts and stops jobs. Otherwise each request is a task.
    var runsJobs: Bool
    var isSlurm: Bool
    /// An endpoint that runs jobs needs none.
    var model: Model?

    private static let statusEndpoint = "meshnode-status"
    private static let jobsEndpoint = "meshnode-jobs"
    private static let taskIdleSeconds = 7200

    private static let secretOptions = ["--api-key", "--hf-token"]

    /// Whether the server's options have a secret. vLLM takes `_` for `-`.
    var hasSecret: Bool {
        (model?.serverOptions ?? []).contains { Self.secretOptions.contains(where: $0.replacing("_", with: "-").hasPrefix) }
    }

    /// Whether a value needs no quoting in YAML, Jinja or the shell.
    static func needsNoQuoting(_ value: String) -> Bool {
        !value.isEmpty && value.first != "-" && value.allSatisfy(isPlain)
    }

    fileprivate static func isPlain(_ character: Character) -> Bool {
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

    /// The endpoints' names and templates.
    var endpoints: [(name: String, template: String)] {
        if !runsJobs, let model {
            return [(model.label, model.taskTemplate(isSlurm: isSlurm)), (Self.statusEndpoint, EndpointTemplates.login)]
        }
        return [(Self.jobsEndpoint, EndpointTemplates.jobs.replacing("=SCHEDULER", with: isSlurm ? "=slurm" : "=pbs"))]
    }

    /// What the model's jobs run, for the folder `MESHNODE_JOBS`; nil if its requests are tasks.
    var recipe: (fileName: String, settings: [Setting])? {
        guard runsJobs, let model else { return nil }
        let resources = JobResources(
            scheduler: isSlurm ? .slurm : .pbs, account: model.account, queue: model.queue, environment: model.environment,
            walltimeSeconds: model.walltimeHours * 3600)
        let command = JobEntry.command(
            weights: model.weights, model: model.id, gpus: model.gpus, options: model.serverOptions)
        return ("\(model.label).json", resources.settings(gpus: model.gpus) + [Setting("command", .texts(command))])
    }

    /// The model's entry. Without `endpoint`, it has placeholders for the UUIDs.
    func entry(endpoint: String?, statusEndpoint: String?, startSites: [String]) -> ModelEntry? {
        guard let model else { return nil }
        let id = endpoint ?? "UUID of \(runsJobs ? Self.jobsEndpoint : model.label)"
        let status = endpoint == nil ? "UUID of \(Self.statusEndpoint)" : statusEndpoint
        return ModelEntry(
            name: .id(model.id),
            backend: runsJobs ? JobEntry.backend(atEndpoint: id) : Self.taskBackend(at: id, status: status),
            more: [Setting("start", ["sites": .texts(startSites)])],
            comment: #"start.sites are the other sites whose users may start a job, or "*" for all."#)
    }

    private static func taskBackend(at endpoint: String, status: String?) -> [Setting] {
        let settings = [
            Setting("kind", "globusCompute"), Setting("style", "task"), Setting("endpoint", .text(endpoint)),
            Setting("server", ["url": "unix:/proc/self/cwd/vllm.sock", "keyEnvironment": "VLLM_API_KEY"]),
            Setting("jobIdleSeconds", .integer(taskIdleSeconds)),
        ]
        guard let status else { return settings }
        return settings + [Setting("status", ["endpoint": .text(status)])]
    }
}

extension EndpointFiles.Model {
    fileprivate func taskTemplate(isSlurm: Bool) -> String {
        let seconds = walltimeHours * 3600
        let drain = max(seconds - 3600, seconds / 3)
        // Jinja would act on an opening brace, as in a JSON value.
        let options = serverOptions.map { word in
            " "
                + (!word.isEmpty && word.allSatisfy(EndpointFiles.isPlain)
                    ? word : shellQuoted(word).replacing("{", with: "{{ '{'|safe }}"))
        }
        let replacements = [
            (#""LABEL""#, #""\#(label)""#), (#"account: "ACCOUNT""#, #"account: "\#(account)""#),
            (#"partition: "PARTITION""#, #"partition: "\#(queue)""#), (#"queue: "QUEUE""#, #"queue: "\#(queue)""#),
            ("source ENVIRONMENT", "source \(environment)"),
            ("serve MODEL", "serve \(weights) --served-model-name \(id)"),
            ("gpus_per_node: 4", "gpus_per_node: \(gpus)"), ("ngpus=4", "ngpus=\(gpus)"),
            ("_per_node: 16", "_per_node: \(gpus * JobEntry.coresPerGPU)"),
            (#"walltime: "12:"#, #"walltime: "\#(walltimeHours):"#),
            ("drain_period: 39600", "drain_period: \(drain)"), ("+ 37800", "+ \(max(drain - 1800, drain / 2))"),
            ("--tensor-parallel-size 4", "--tensor-parallel-size \(gpus)" + options.joined()),
        ]
        return replacements.reduce(isSlurm ? EndpointTemplates.slurm : EndpointTemplates.pbs) {
            $0.replacing($1.0, with: $1.1)
        }
    }
}
