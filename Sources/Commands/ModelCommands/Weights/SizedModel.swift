import CommandLine
import Configuration
import OperatingSystem

/// A model with its GPUs and its context: those that the user names, or else estimates from its files.
struct SizedModel {
    /// Both are nil if its files are out of reach, and the user has named all that they would tell.
    let files: ModelFiles?
    let facts: ModelFacts?
    private(set) var size: GPUEstimate.Size
    /// Says that the GPUs are an estimate, if they are.
    private(set) var estimateNote: String?
    /// What else the user should know.
    private(set) var notes: [String] = []

    private static let gigabytesRange = 1.0...4096.0

    init(_ weights: Weights, in place: JobPlace, _ invocation: Invocation) throws(CommandFailure) {
        let gigabytes = try Self.gigabytes(invocation)
        let gpus = invocation.number(JobOptions.gpus)
        let context = invocation.integer(JobOptions.context)
        let (files, problem) = try Self.read(weights, isElsewhere: place.isElsewhere)
        self.files = files
        facts = try files.map(ModelFacts.init)
        size = GPUEstimate.Size(gpus: gpus ?? 1, contextTokens: context ?? facts?.contextTokens)
        guard let facts else {
            guard gpus != nil, context != nil else {
                throw CommandFailure(
                    exitCode: 1,
                    message: "\(problem ?? ""). Name a folder that this machine has, or give both --gpus and --context")
            }
            notes.append("nothing was checked against the model's files: \(problem ?? "")")
            return
        }
        if let problem { notes.append("its files were read from \(HubCache.folder): \(problem)") }
        if let gpus, gpus > 1, let heads = facts.attentionHeads, !heads.isMultiple(of: Int(gpus)) {
            throw CommandFailure(
                exitCode: 2, message: "add: --gpus \(Int(gpus)) does not divide the model's \(heads) attention heads")
        }
        if let context, let own = facts.contextTokens, context > own {
            notes.append("its own context is \(own) tokens: vLLM refuses \(context) unless --server-options extend that")
        }
        // GPUs that the user has chosen are not held against a memory that is only assumed.
        guard gpus == nil || gigabytes != nil && gpus != 0 else { return }
        let estimate = GPUEstimate(
            facts: facts, gigabytes: gigabytes ?? GPUEstimate.defaultGigabytes, wantedContext: context)
        try fit(estimate, on: gpus, in: place, isMemoryKnown: gigabytes != nil)
    }

    private mutating func fit(_ estimate: GPUEstimate, on gpus: Double?, in place: JobPlace, isMemoryKnown: Bool)
        throws(CommandFailure)
    {
        let limit = place.gpus ?? GPUEstimate.maxGPUsOfHost
        let weights = "\(Self.text(estimate.facts.weightBytes / GPUEstimate.bytesPerGigabyte)) GB of weights"
        func describe(_ gpus: Double) -> String {
            let memory = "\(Self.text(estimate.gigabytes)) GB\(isMemoryKnown ? "" : " (assumed)")"
            return "\(SettingValue.number(gpus).inline) \(gpus > 1 ? "GPUs" : "GPU") of \(memory)"
        }
        let mayShare = place.sharedJob != nil && isMemoryKnown
        let found = if let gpus { estimate.size(on: gpus) } else { estimate.fewest(upTo: limit, mayShare: mayShare) }
        guard let found else {
            let context = estimate.wantedContext.map { " and a context of \($0) tokens" } ?? ""
            throw CommandFailure(
                exitCode: 1,
                message:
                    "the model is too large: \(weights)\(context) do not fit \(describe(gpus ?? Double(limit))), by estimate. "
                    + "Name the real --gpu-memory, choose a quantized version, or overrule this with --gpus alone")
        }
        if let full = size.contextTokens, let fitting = found.contextTokens, fitting < full {
            notes.append("by estimate, \(fitting) of its \(full) tokens of context fit; --context asks for more")
        }
        size = found
        if gpus == nil { estimateNote = "\(describe(found.gpus)) for \(weights): an estimate" }
    }

    /// - Returns: also why the files, or the newest ones, are out of reach.
    private static func read(_ weights: Weights, isElsewhere: Bool) throws(CommandFailure) -> (ModelFiles?, problem: String?)
    {
        switch weights {
        case .folder(let path):
            if isElsewhere, !FileText.exists(path) { return (nil, "\(path) is not on this machine") }
            return (try ModelFiles(folder: path), nil)
        case .hub(let repository, let revision):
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
