import BackendsSettings
import CommandLine
import Configuration
import OperatingSystem
import Storage

/// A model with its GPUs and its context: those that the user names, or else estimates from its files.
struct SizedModel {
    /// Both are nil if its files are out of reach, and the user has named all that they would tell.
    let files: ModelFiles?
    private(set) var facts: ModelFacts?
    /// Set instead of `facts` if llama.cpp serves it.
    let gguf: GGUFModel?
    private(set) var size: GPUEstimate.Size
    /// Whether the server finds out how much context fits. `size` then has none.
    private(set) var leavesContextToServer: Bool
    /// Says that the GPUs are an estimate, if they are.
    private(set) var estimateNote: String?
    /// What else the user should know.
    private(set) var notes: [String] = []
    private let place: JobPlace
    /// The memory of one GPU; nil if it is unknown.
    private let gigabytes: Double?
    /// Whether the user has named the GPUs and not their memory, so that no estimate refuses them.
    private let isOverruled: Bool

    private static let gigabytesRange = 1.0...4096.0
    /// The memories that are assumed in turn, if the user names the GPUs' number and not their size.
    private static let usualGigabytes = [GPUEstimate.defaultGigabytes, 80, 141, 180]
    private static let maxProposedNodes = 16
    /// The first version that takes `--max-model-len auto`.
    private static let fittingVersion = [0, 14]

    var weightBytes: Double? { facts?.weightBytes ?? gguf?.bytes }

    init(_ weights: Weights, in place: JobPlace, _ invocation: Invocation) throws(CommandFailure) {
        self.place = place
        gigabytes = try Self.gigabytes(invocation) ?? place.request?.gpuGigabytes
        let gpus = place.gpusOfModel(invocation).map { place.sharedJob == nil ? $0 / Double(place.nodes) : $0 }
        isOverruled = invocation.has(JobOptions.gpus) && !invocation.has(JobOptions.gpuMemory)
        let context = try Self.context(invocation)
        leavesContextToServer = context == nil && invocation.has(JobOptions.context)
        let (files, problem) = try Self.read(weights, isElsewhere: place.isElsewhere)
        self.files = files
        gguf = try GGUFModel(weights, files: files)
        size = GPUEstimate.Size(gpus: gpus ?? 1, contextTokens: context)
        if let gguf {
            if gpus == nil { try fit(gguf, problem: problem) }
            return
        }
        facts = try files.map(ModelFacts.init)
        guard let facts else {
            guard gpus != nil, invocation.has(JobOptions.context) else {
                throw CommandFailure(
                    exitCode: 1,
                    message: "\(problem ?? ""). Name a folder that this machine has, or give both --gpus and --context")
            }
            notes.append("nothing was checked against the model's files: \(problem ?? "")")
            return
        }
        if let problem { notes.append("its files were read from \(HubCache.folder): \(problem)") }
        if let context, let own = facts.contextTokens, context > own {
            notes.append("its own context is \(own) tokens: vLLM refuses \(context) unless --server-options extend that")
        }
        let generates = facts.capability == .chat || facts.capability == .completions
        if context == nil, generates, Self.fitsContextItself(place.environment) { leavesContextToServer = true }
        try fit(facts, on: gpus, context: context)
    }

    // MARK: Estimates

    private var maxGPUs: Int { place.gpus ?? place.request?.gpusOfHost ?? GPUEstimate.maxGPUsOfHost }

    /// - Parameter gpus: on each host; nil to choose them.
    private mutating func fit(_ facts: ModelFacts, on gpus: Double?, context: Int?) throws(CommandFailure) {
        if let gpus, let obstacle = facts.obstacleToSplit(over: Int(gpus)) {
            let named = place.nodes > 1 ? "\(Int(gpus)) GPUs on each host" : "--gpus \(Int(gpus))"
            throw CommandFailure(exitCode: 2, message: "add: \(named) does not divide the model's \(obstacle)")
        }
        let full = context ?? facts.contextTokens
        let estimate = GPUEstimate(
            facts: facts, gigabytes: gigabytes ?? GPUEstimate.defaultGigabytes, wantedContext: context, nodes: place.nodes)
        let isDoubtful = isOverruled && gigabytes != nil && gpus != 0 && gpus.flatMap(estimate.size) == nil
        if isDoubtful, let gpus { notes.append("warning: by estimate, the model does not fit \(describe(gpus))") }
        if let gpus, gigabytes == nil || gpus == 0 || isDoubtful {
            // GPUs that the user has chosen are not held against a memory that is only assumed.
            size.contextTokens = gpus == 0 ? full : context ?? safeContext(estimate, on: gpus)
        } else {
            let mayShare = place.sharedJob != nil && gigabytes != nil
            let found = if let gpus { estimate.size(on: gpus) } else { estimate.fewest(upTo: maxGPUs, mayShare: mayShare) }
            guard let found else { throw tooLarge(estimate, for: gpus) }
            size = found
            if gpus == nil {
                estimateNote = "\(describe(found.gpus)) for \(describe(bytes: facts.weightBytes)): an estimate"
            }
        }
        if let full, let fitting = size.contextTokens, fitting < full {
            let advice =
                leavesContextToServer
                ? "vLLM takes what really fits" : "--context asks for more, or for auto from vLLM 0.14 on"
            let memory = gigabytes == nil && gpus != nil ? ", as the GPUs' memory is unknown" : ""
            notes.append("by estimate, \(fitting) of its \(full) tokens of context fit\(memory); \(advice)")
        }
        if leavesContextToServer { size.contextTokens = nil }
    }

    /// What fits the smallest usual GPUs that hold the weights.
    private func safeContext(_ estimate: GPUEstimate, on gpus: Double) -> Int? {
        var estimate = estimate
        for gigabytes in Self.usualGigabytes {
            estimate.gigabytes = gigabytes
            if let size = estimate.size(on: gpus) { return size.contextTokens }
        }
        return estimate.facts.contextTokens.map { min($0, GPUEstimate.preferredContextTokens) }
    }

    /// llama.cpp divides layers among any number of GPUs, and shortens the context to what is left.
    private mutating func fit(_ gguf: GGUFModel, problem: String?) throws(CommandFailure) {
        guard let bytes = gguf.bytes else {
            throw CommandFailure(exitCode: 1, message: "\(problem ?? "the size of its files is unknown"): give --gpus")
        }
        let freeBytes = max(GPUEstimate.freeBytes(gigabytes: gigabytes ?? GPUEstimate.defaultGigabytes), 1)
        size.gpus = max((bytes / freeBytes).rounded(.up), 1)
        guard size.gpus <= Double(maxGPUs) else {
            throw CommandFailure(
                exitCode: 1,
                message:
                    "the model is too large: \(describe(bytes: bytes)) do not fit \(describe(Double(maxGPUs))), by estimate. "
                    + "Name the real --gpu-memory, choose a smaller quantization, or overrule this with --gpus")
        }
        estimateNote = "\(describe(size.gpus)) for \(describe(bytes: bytes)): an estimate"
    }

    private func tooLarge(_ estimate: GPUEstimate, for gpus: Double?) -> CommandFailure {
        let context = estimate.wantedContext.map { " and a context of \($0) tokens" } ?? ""
        var wider = estimate
        let nodes = (place.nodes + 1...max(Self.maxProposedNodes, place.nodes + 1)).first { nodes in
            wider.nodes = nodes
            return wider.fewest(upTo: maxGPUs, mayShare: false) != nil
        }
        let spread =
            gpus == nil && place.sharedJob == nil ? nodes.map { "Give --nodes \($0) to serve it on \($0) hosts. " } : nil
        return CommandFailure(
            exitCode: 1,
            message: "the model is too large: \(describe(bytes: estimate.facts.weightBytes))\(context) do not fit "
                + "\(describe(gpus ?? Double(maxGPUs))), by estimate. \(spread ?? "")"
                + "Name the real --gpu-memory, choose a quantized version, or overrule this with --gpus alone")
    }

    private func describe(_ gpus: Double) -> String {
        let memory = "\(Self.text(gigabytes ?? GPUEstimate.defaultGigabytes)) GB\(gigabytes == nil ? " (assumed)" : "")"
        let hosts = place.nodes > 1 ? " on each of \(place.nodes) hosts" : ""
        return "\(SettingValue.number(gpus).inline) \(gpus > 1 ? "GPUs" : "GPU") of \(memory)\(hosts)"
    }

    private func describe(bytes: Double) -> String { "\(Self.text(bytes / GPUEstimate.bytesPerGigabyte)) GB of weights" }

    // MARK: Files and options

    /// Whether an environment on this machine has a vLLM that can choose the context.
    private static func fitsContextItself(_ environment: String?) -> Bool {
        guard let environment else { return false }
        let packages = DirectoryNames.all(in: "\(environment)/lib").flatMap {
            DirectoryNames.all(in: "\(environment)/lib/\($0)/site-packages")
        }
        return packages.compactMap { $0.wholeMatch(of: /vllm(_cpu)?-([0-9]+)\.([0-9]+).*\.dist-info/) }.contains {
            ![Int($0.2) ?? 0, Int($0.3) ?? 0].lexicographicallyPrecedes(fittingVersion)
        }
    }

    /// Nil unless the user has named a number.
    private static func context(_ invocation: Invocation) throws(CommandFailure) -> Int? {
        guard let text = invocation.text(JobOptions.context), text != "auto" else { return nil }
        let range = NodeConfiguration.contextTokensRange
        if let tokens = Int(text), range.contains(tokens) { return tokens }
        throw CommandFailure(
            exitCode: 2,
            message:
                "add: --context: found \(Quoting.excerpt(text)); allowed: \(range.lowerBound) to \(range.upperBound), or auto"
        )
    }

    /// - Returns: also why the files, or the newest ones, are out of reach.
    private static func read(_ weights: Weights, isElsewhere: Bool) throws(CommandFailure) -> (ModelFiles?, problem: String?)
    {
        switch weights {
        case .folder(let path):
            if isElsewhere, !FileText.exists(path) { return (nil, "\(path) is not on this machine") }
            guard path.hasSuffix(GGUFModel.suffix) else { return (try ModelFiles(folder: path), nil) }
            guard FileText.exists(path) else { throw CommandFailure(exitCode: 1, message: "there is no file \(path)") }
            return (try ModelFiles(folder: ConfigurationFile.directory(of: path)), nil)
        case .hub(let repository, let revision, _):
            do throws(ModelHub.Failure) {
                return (try ModelHub(repository: repository, revision: revision).files(), nil)
            } catch {
                guard case .unreachable = error else { throw CommandFailure(exitCode: 1, message: error.message) }
                return (HubCache.files(of: repository, revision: revision), error.message)
            }
        }
    }

    /// Reads `80`, `80G` or `80 GiB`.
    private static func gigabytes(_ invocation: Invocation) throws(CommandFailure) -> Double? {
        guard let given = invocation.text(JobOptions.gpuMemory) else { return nil }
        let digits = given.prefix { $0.isNumber || $0 == "." }
        let unit = given.dropFirst(digits.count).drop(while: \.isWhitespace).lowercased()
        if let number = Double(digits), gigabytesRange.contains(number), ["", "g", "gb", "gib"].contains(unit) {
            return number
        }
        throw CommandFailure(
            exitCode: 2,
            message: "add: --gpu-memory: found \(Quoting.excerpt(given)); allowed: the gigabytes of one GPU, such as 80")
    }

    /// With one decimal at most.
    private static func text(_ number: Double) -> String { SettingValue.number((number * 10).rounded(.up) / 10).inline }
}
