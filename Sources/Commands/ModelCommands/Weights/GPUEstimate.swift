/// How many GPUs a model needs, and how much context then fits. It does no I/O.
struct GPUEstimate {
    struct Size {
        /// On each host: a whole number, or a share of one.
        var gpus: Double
        var contextTokens: Int?
    }

    static let defaultGigabytes = 40.0
    /// As GPUs are labelled.
    static let bytesPerGigabyte = Double(1 << 30)
    /// Few hosts have more.
    static let maxGPUsOfHost = 8
    /// The part of a GPU's memory that vLLM uses by default.
    private static let usableFraction = 0.9
    /// What a server takes of each GPU besides weights and cache.
    private static let overheadBytes = 2 * bytesPerGigabyte
    /// GPUs are added for a context of up to this length. A longer one gets what is left.
    static let preferredContextTokens = 32_768
    /// A shortened context is a multiple of this.
    private static let contextStepTokens = 1024
    /// Cards of these sizes keep a sixteenth of their memory for error correction: an L40S of 48 GB has 45.
    private static let sizesWithParity = [16.0, 24, 48]
    private static let shares = [0.125, 0.25, 0.5]

    let facts: ModelFacts
    /// The memory of one GPU, as it is labelled.
    var gigabytes: Double
    /// The context that the user wants, which is never shortened.
    let wantedContext: Int?
    /// Each host gets an equal part of the layers.
    var nodes = 1

    /// What is left of one GPU for weights and cache.
    static func freeBytes(gigabytes: Double, share: Double = 1) -> Double {
        let real = sizesWithParity.contains(gigabytes) ? gigabytes * 15 / 16 : gigabytes
        return real * bytesPerGigabyte * usableFraction * share - overheadBytes
    }

    private var fullContext: Int? { wantedContext ?? facts.contextTokens }

    /// The fewest GPUs that hold the model; nil if `limit` are too few.
    ///
    /// - Parameter mayShare: whether a part of one GPU will do.
    func fewest(upTo limit: Int, mayShare: Bool) -> Size? {
        if mayShare, let share = Self.shares.compactMap(size).first(where: { $0.contextTokens == fullContext }) {
            return share
        }
        let counts = (1...limit).filter { $0.nonzeroBitCount == 1 && facts.obstacleToSplit(over: $0) == nil }
        let sizes = counts.compactMap { size(on: Double($0)) }
        let preferred = min(fullContext ?? 0, Self.preferredContextTokens)
        return sizes.first { $0.contextTokens ?? 0 >= preferred } ?? sizes.last
    }

    /// Nil if the model does not fit.
    func size(on gpus: Double) -> Size? {
        let count = max(Int(gpus), 1)
        let weightBytes = facts.weightBytes / Double(count * nodes)
        let freeBytes = Self.freeBytes(gigabytes: gigabytes, share: min(gpus, 1)) - weightBytes
        guard freeBytes > 0 else { return nil }
        let tokens = freeBytes / facts.cacheBytesPerToken(gpus: count) * Double(nodes)
        guard let fullContext, tokens < Double(fullContext) else { return Size(gpus: gpus, contextTokens: fullContext) }
        let shortened = Int(tokens) / Self.contextStepTokens * Self.contextStepTokens
        return wantedContext == nil && shortened > 0 ? Size(gpus: gpus, contextTokens: shortened) : nil
    }
}
