import BackendsSettings
import Base
import Configuration
import OperatingSystem

/// What a model's own files say about it.
struct ModelFacts {
    /// The size of its weights once they are loaded.
    let weightBytes: Double
    let contextTokens: Int?
    /// What it is for; nil if its files do not show that.
    let capability: ModelCapability?
    /// Whether it comes with Python code that a server could be asked to run.
    let hasCode: Bool
    /// The repositories that its settings name for that code. An empty name stands for the model's own.
    let codeRepositories: Set<String>
    /// The same for its tokenizer, whose code no option of vLLM pins.
    let tokenizerRepositories: Set<String>
    /// Whether it has only Mistral's own `params.json`.
    let isInMistralsFormat: Bool
    /// `config.json`, or its part about text.
    private let settings: JSON5Value
    /// The values that share a scale in quantized weights. A split must not cut such a block.
    private let blockSize: Int?

    /// Servers compute and cache in 16 bits.
    private static let valueBytes = 2.0
    /// A file of weights that is smaller is only a pointer of Git LFS.
    private static let minWeightFileBytes = 1024.0
    private static let maxWeightBytes = 1e15
    /// The names that model families give to their context.
    private static let contextKeys = [
        "max_position_embeddings", "n_positions", "max_seq_len", "seq_length", "max_sequence_length", "max_target_positions",
    ]

    init(_ files: ModelFiles) throws(CommandFailure) {
        let stored = Self.weightSizes(files)
        isInMistralsFormat = files.sizes["config.json"] == nil
        let hasSafetensors = files.sizes.keys.contains { $0.hasSuffix(".safetensors") }
        let settingsFile = isInMistralsFormat && hasSafetensors ? "params.json" : "config.json"
        guard let config = try files.json(settingsFile), let largest = stored.max(), largest >= Self.minWeightFileBytes
        else {
            throw CommandFailure(exitCode: 1, message: "\(files.name) \(Self.problem(files))")
        }
        let tokenizer = try files.json("tokenizer_config.json")
        let text = ["text_config", "llm_config", "language_config"].compactMap { config[$0] }.first { !$0.children.isEmpty }
        settings = text ?? config
        let isWide = (config["dtype"] ?? config["torch_dtype"])?.text == "float32" && config["quantization_config"] == nil
        weightBytes = min(stored.reduce(0, +), Self.maxWeightBytes) / (isWide ? 2 : 1)
        hasCode = config["auto_map"] != nil || tokenizer?["auto_map"] != nil
        codeRepositories = Self.repositories(in: config["auto_map"])
        tokenizerRepositories = Self.repositories(in: tokenizer?["auto_map"])
        let quantization = config["quantization_config"] ?? settings["quantization_config"]
        blockSize = Self.count(quantization?["weight_block_size"]?.children.first ?? quantization?["group_size"])
        capability = isInMistralsFormat ? .chat : Self.capability(files, config: config, tokenizer: tokenizer)

        // Where a model states its length outright, that may exceed its positions.
        let keys = Self.count(settings["model_max_length"]) == nil ? Self.contextKeys : ["model_max_length"]
        var limits = keys.map { (text ?? config)[$0] }
        if capability != .chat, capability != .completions {
            // An encoder may have more positions than it takes tokens.
            limits += [tokenizer?["model_max_length"], try files.json("sentence_bert_config.json")?["max_seq_length"]]
        }
        contextTokens = limits.compactMap(Self.count).min()
    }

    /// Reads references such as `other/code--modeling.Model`.
    private static func repositories(in map: JSON5Value?) -> Set<String> {
        let references = (map?.children ?? []).flatMap { [$0] + $0.children }.compactMap(\.text)
        return Set(
            references.map { reference in reference.firstRange(of: "--").map { String(reference[..<$0.lowerBound]) } ?? "" })
    }

    /// The sizes of the files that a server loads. Many repositories have the same weights in further forms.
    private static func weightSizes(_ files: ModelFiles) -> [Double] {
        let forms: [(String) -> Bool] = [
            { $0 == "model.safetensors" },
            { $0.hasSuffix(".safetensors") && !$0.hasPrefix("consolidated") && !$0.hasPrefix("adapter_") },
            { $0.hasPrefix("pytorch_model") && $0.hasSuffix(".bin") },
            { $0.hasPrefix("consolidated") && $0.hasSuffix(".safetensors") },
        ]
        let candidates = forms.map { form in files.sizes.filter { form($0.key) && $0.value >= 0 }.map(\.value) }
        return candidates.first { !$0.isEmpty } ?? []
    }

    private static func problem(_ files: ModelFiles) -> String {
        if files.sizes["adapter_config.json"] != nil {
            return "is a LoRA adapter: add its base model, and see the section on LoRA adapters of \(ManualPage.models)"
        }
        if files.sizes["snapshots"] != nil { return "is a cache: name one of the folders in its snapshots" }
        if files.sizes["config.json"] == nil { return "has no config.json: name a model in the format of Transformers" }
        return "has no weights as safetensors or PyTorch files: finish its download, or run git lfs pull"
    }

    private static func capability(_ files: ModelFiles, config: JSON5Value, tokenizer: JSON5Value?) -> ModelCapability? {
        let architecture = config["architectures"]?.children.first?.text ?? ""
        // A classifier with one label gives a score.
        if architecture.hasSuffix("Classification") { return config["id2label"]?.children.count == 1 ? .rerank : .pooling }
        if config["num_mel_bins"] != nil { return .transcription }
        if files.sizes["modules.json"] != nil { return .embeddings }
        let hasTemplate = ["chat_template.jinja", "chat_template.json", "tekken.json"].contains { files.sizes[$0] != nil }
        if hasTemplate || tokenizer?["chat_template"]?.json ?? "null" != "null" { return .chat }
        return ["ForCausalLM", "LMHeadModel"].contains(where: architecture.hasSuffix) ? .completions : nil
    }

    /// Nil unless it is a whole number of a plausible size. Tokenizers write 1e30 for no limit.
    private static func count(_ value: JSON5Value?) -> Int? {
        value?.number.flatMap { Int(exactly: $0) }.flatMap { NodeConfiguration.contextTokensRange.contains($0) ? $0 : nil }
    }

    private func count(_ keys: String...) -> Int? { keys.compactMap { Self.count(settings[$0]) }.first }

    // MARK: Splitting

    private var attentionHeads: Int? { count("num_attention_heads", "n_head", "n_heads") }
    private var cacheHeads: Int? { count("num_key_value_heads", "n_kv_heads", "multi_query_group_num") ?? attentionHeads }
    private var experts: Int? { count("num_experts", "num_local_experts", "n_routed_experts") }

    /// Why vLLM cannot split each layer over so many GPUs; nil if it can.
    func obstacleToSplit(over gpus: Int) -> String? {
        guard gpus > 1 else { return nil }
        if let attentionHeads, !attentionHeads.isMultiple(of: gpus) { return "\(attentionHeads) attention heads" }
        // With more GPUs than such heads, each head is copied to some.
        if let cacheHeads, count("kv_lora_rank") == nil, !cacheHeads.isMultiple(of: gpus), !gpus.isMultiple(of: cacheHeads) {
            return "\(cacheHeads) heads of keys and values"
        }
        guard let experts else { return cutsBlocks(of: count("intermediate_size"), gpus: gpus) ? "quantized layers" : nil }
        return needsWholeExperts(gpus: gpus) && !experts.isMultiple(of: gpus) ? "\(experts) quantized experts" : nil
    }

    /// Whether each GPU must get some whole experts, instead of a part of each.
    func needsWholeExperts(gpus: Int) -> Bool {
        experts != nil && cutsBlocks(of: count("moe_intermediate_size", "intermediate_size"), gpus: gpus)
    }

    private func cutsBlocks(of width: Int?, gpus: Int) -> Bool {
        guard let width, let blockSize, gpus > 1 else { return false }
        return !width.isMultiple(of: blockSize * gpus)
    }

    // MARK: The cache

    /// Words in the kinds of layers that have a sliding window or a fixed state, and so cache little. An unknown kind counts in full.
    private static let frugalLayerWords = ["sliding", "chunked", "linear", "mamba", "conv", "recurrent", "mlp", "moe"]

    private var cachingLayers: Int {
        if let pattern = settings["hybrid_override_pattern"]?.text { return pattern.count { $0 == "*" } }
        let kinds = settings["layer_types"]?.children.compactMap(\.text) ?? []
        guard !kinds.isEmpty else { return count("num_hidden_layers", "n_layer", "n_layers", "num_layers") ?? 0 }
        return kinds.count { kind in !Self.frugalLayerWords.contains { kind.contains($0) } }
    }

    /// What each GPU caches for one token, if all layers are split over so many; 0 if unknown.
    func cacheBytesPerToken(gpus: Int) -> Double {
        let layers = Double(cachingLayers)
        // With latent attention, every GPU has the whole cache.
        if let rank = count("kv_lora_rank") {
            return layers * Double(rank + (count("qk_rope_head_dim") ?? 0)) * Self.valueBytes
        }
        guard let attentionHeads, let cacheHeads else { return 0 }
        let headSize = count("head_dim") ?? (count("hidden_size", "n_embd", "d_model", "dim") ?? 0) / attentionHeads
        let keyAndValue = 2 * Double(headSize) * Self.valueBytes
        return layers * Double(max(cacheHeads / gpus, 1)) * keyAndValue
    }
}
