import BackendsSettings
import CommandLine
import Configuration
import OperatingSystem

/// The command with which a job starts a model's server: vLLM, or llama.cpp for GGUF, perhaps in an image.
struct ServerCommand {
    private let weights: Weights
    private let id: String
    private let model: SizedModel
    private let place: JobPlace
    private let serverOptions: [String]
    private let trustsCode: Bool
    private let image: String?
    /// Trust is for the code as it is now, and not for whatever its owner uploads later.
    let revision: String?
    /// The same for the one other repository that has all of the model's code.
    private let codeRevision: String?

    /// Options of the servers that would contradict the entry, or put a secret into it, and what to do instead.
    private static let reservedOptions: [(names: [String], advice: String)] = [
        (["--tensor-parallel-size", "-tp"], "give --gpus"),
        (["--max-model-len", "--ctx-size"], "give --context"),
        (["--served-model-name", "--alias"], "give --name"),
        (["--revision", "--trust-remote-code"], "give it as an option of add"),
        (["--host", "--port", "--uds", "--api-key"], "leave it out, since each server gets a private socket and key"),
        (["--hf-token"], "run hf auth login, which keeps the token out of the file"),
    ]
    private static let mistralOptions = ["--tokenizer-mode", "--config-format", "--load-format"]

    /// The user's own options for the server.
    static func options(_ invocation: Invocation) throws(CommandFailure) -> [String] {
        let options = try invocation.words(JobOptions.serverOptions)
        for (names, advice) in reservedOptions {
            for name in names where JobEntry.has(name, in: options) {
                throw CommandFailure(exitCode: 2, message: "add: --server-options has \(name): \(advice)")
            }
        }
        return options
    }

    init(_ weights: Weights, id: String, _ model: SizedModel, in place: JobPlace, _ invocation: Invocation)
        throws(CommandFailure)
    {
        self.weights = weights
        self.id = id
        self.model = model
        self.place = place
        serverOptions = try Self.options(invocation)
        trustsCode = invocation.flag(JobOptions.trustRemoteCode)
        image = try Self.image(isElsewhere: place.isElsewhere, invocation)
        revision = (trustsCode ? model.files?.commit : nil) ?? invocation.text(JobOptions.revision)
        let repositories = model.facts?.codeRepositories ?? []
        let other = trustsCode && repositories.count == 1 ? repositories.first(where: Weights.isRepository) : nil
        codeRevision = other.flatMap { try? ModelHub(repository: $0, revision: nil).files().commit }

        if model.gguf != nil {
            try invocation.refuse([JobOptions.trustRemoteCode], "is for vLLM, and llama.cpp serves GGUF")
            guard place.nodes == 1 else {
                throw CommandFailure(
                    exitCode: 2, message: "add: llama.cpp serves GGUF on one host: for several, add the original model")
            }
        }
        if let folder = boundFolders.first(where: { $0.contains { ",:".contains($0) } }) {
            throw CommandFailure(
                exitCode: 2,
                message:
                    "add: Apptainer cannot bind \(Quoting.json(folder)), which has a comma or a colon: name a link to it")
        }
    }

    var program: String { model.gguf == nil ? "vllm" : "llama-server" }

    var words: [String] {
        let variables = cacheVariables.isEmpty ? [] : ["env"] + cacheVariables
        return variables + container + (model.gguf.map(llamaWords) ?? vllmWords)
    }

    // MARK: Servers

    private var vllmWords: [String] {
        let gpus = Int(model.size.gpus)
        let context = model.leavesContextToServer ? "auto" : model.size.contextTokens.map { "\($0)" }
        var options = context.map { ["--max-model-len", $0] } ?? []
        if place.nodes > 1 {
            options += ["--pipeline-parallel-size", "\(place.nodes)", "--nnodes", "\(place.nodes)", "--node-rank", "{rank}"]
            options += ["--master-addr", "{head}", "--master-port", "{headPort}", "{headless}"]
        }
        if place.sharedJob != nil { options += ["--gpu-memory-utilization", "{gpuShare}"] }
        if let revision { options += ["--revision", revision] }
        if trustsCode { options.append("--trust-remote-code") }
        if let codeRevision { options += unlessGiven("--code-revision", codeRevision) }
        if model.facts?.needsWholeExperts(gpus: gpus) == true { options += unlessGiven("--enable-expert-parallel") }
        if model.facts?.isInMistralsFormat == true { options += Self.mistralOptions.flatMap { unlessGiven($0, "mistral") } }
        return JobEntry.command(weights: weights.argument, model: id, gpus: gpus, options: options + serverOptions)
    }

    private func llamaWords(_ gguf: GGUFModel) -> [String] {
        let context = model.size.contextTokens.map { ["--ctx-size", "\($0)"] } ?? []
        return [program] + gguf.arguments + ["--alias", id, "--host", "{socket}", "--jinja", "--metrics"] + context
            + serverOptions
    }

    private func unlessGiven(_ option: String, _ values: String...) -> [String] {
        JobEntry.has(option, in: serverOptions) ? [] : [option] + values
    }

    // MARK: The cache

    private var isFromHub: Bool { if case .hub = weights { true } else { false } }

    private var setupNamesCache: Bool {
        ["HF_HOME", "HF_HUB_CACHE"].contains { place.request?.resources.setup?.contains($0) == true }
    }

    private var cacheVariables: [String] { isFromHub && !place.isElsewhere && !setupNamesCache ? HubCache.variables : [] }

    /// Where the server will look for downloaded weights.
    var cacheText: String {
        if setupNamesCache { return "the cache that --setup names" }
        if !cacheVariables.isEmpty { return HubCache.folder }
        let usual = place.isElsewhere ? "" : ", which is \(HubCache.folder) unless the node has HF_HOME"
        return "the Hugging Face cache of the jobs' user\(usual)"
    }

    // MARK: The image

    private static func image(isElsewhere: Bool, _ invocation: Invocation) throws(CommandFailure) -> String? {
        guard let given = invocation.text(JobOptions.image) else { return nil }
        // Apptainer would take a dash for an option, and a job replaces words in braces.
        let isUsable = !given.isEmpty && !given.contains("{") && !given.hasPrefix("-")
        if isUsable, given.contains("://") || isElsewhere && given.hasPrefix("/") { return given }
        guard isUsable, !isElsewhere, FileText.exists(given) else {
            let allowed = isElsewhere ? "its absolute path on the cluster" : "a file that exists"
            throw CommandFailure(
                exitCode: 2,
                message:
                    "add: --image: found \(Quoting.excerpt(given)); allowed: \(allowed), or an address such as docker://NAME"
            )
        }
        return ConfigurationFile.absolute(given)
    }

    private var containerProgram: String {
        !place.isElsewhere && !isOnPath("apptainer") && isOnPath("singularity") ? "singularity" : "apptainer"
    }

    private var container: [String] {
        guard let image else { return [] }
        var words = [containerProgram, "exec"]
        if model.size.gpus > 0 { words.append("--nv") }
        words += boundFolders.flatMap { ["--bind", $0] }
        // That is where llama.cpp's own images have their programs.
        if model.gguf != nil { words += ["--env", "APPEND_PATH=/app"] }
        return words + [image]
    }

    /// Apptainer binds the home by itself, and a job adds the folder of its socket.
    private var boundFolders: [String] {
        guard image != nil else { return [] }
        guard case .folder(let path) = weights else {
            return cacheVariables.map { Self.existingFolder(around: String($0.drop { $0 != "=" }.dropFirst())) }.filter {
                $0 != "/"
            }.uniqued
        }
        // The files of a snapshot are links into its cache.
        let snapshots = path.firstRange(of: "/snapshots/").map { String(path[..<$0.lowerBound]) }
        return [snapshots ?? (path.hasSuffix(GGUFModel.suffix) ? ConfigurationFile.directory(of: path) : path)]
    }

    private static func existingFolder(around path: String) -> String {
        FileText.exists(path) || path.count <= 1 ? path : existingFolder(around: ConfigurationFile.directory(of: path))
    }

    // MARK: What the user should know

    var notes: [String] { [programNote, imageNote, toolsNote, codeNote, hostsNote].compactMap(\.self) }

    private var programNote: String? {
        guard let resources = place.request?.resources, !place.isElsewhere else { return nil }
        guard let folder = resources.environment else {
            guard resources.setup == nil, !isOnPath(image == nil ? program : containerProgram) else { return nil }
            guard image == nil else { return "warning: apptainer is not in PATH here; --setup can load its module" }
            return "warning: \(program) is not in PATH here; --environment names its place"
        }
        guard folder.hasPrefix("/"), !FileText.exists("\(folder)/bin/\(program)") else { return nil }
        return "warning: this machine has no \(Quoting.json("\(folder)/bin/\(program)")), which its jobs need"
    }

    private var imageNote: String? {
        image?.contains("://") == true
            ? "a job may have to download and convert that image: apptainer pull does it once" : nil
    }

    private var toolsNote: String? {
        guard model.gguf == nil, model.facts == nil || model.facts?.capability == .chat else { return nil }
        return JobEntry.missingToolOptions(in: serverOptions).map {
            "for tools and coding agents, --server-options lacks \($0); the model's card names its parser"
        }
    }

    private var codeNote: String? {
        guard let facts = model.facts, facts.hasCode else { return nil }
        guard trustsCode else {
            return "it comes with Python code, which is not run; if vLLM needs that, read it, and give --trust-remote-code"
        }
        func names(_ repositories: Set<String>) -> String {
            repositories.subtracting([""]).sorted().map { Quoting.excerpt($0) }.joined(separator: ", ")
        }
        let unpinned = names(facts.tokenizerRepositories.union(codeRevision == nil ? facts.codeRepositories : []))
        guard unpinned.isEmpty else {
            return "warning: it runs code from \(unpinned), which is not pinned: its owner can change it"
        }
        return codeRevision.map { "its code is that of \(names(facts.codeRepositories)), pinned at \($0)" }
    }

    private var hostsNote: String? {
        guard place.nodes > 1 else { return nil }
        let function = place.endpoint == nil ? "" : ", and this release's function at the endpoint (globus register)"
        return "its hosts open ports to each other, without a password; this needs vLLM 0.12 or later\(function)"
    }
}
