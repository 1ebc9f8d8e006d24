import OperatingSystem
import Testing

@testable import BackendsSettings
@testable import ModelCommands

@Suite struct ModelFactsTests {
    private func facts(config: String = "{}", files: [String: Double] = ["model.safetensors": 8e9]) throws -> ModelFacts {
        let sizes = files.merging(["config.json": 1]) { given, _ in given }
        return try ModelFacts(ModelFiles(name: "m", sizes: sizes) { _ in Array(config.utf8) })
    }

    @Test(arguments: [
        (#"{"architectures": ["LlamaForCausalLM"]}"#, ModelCapability?.some(.completions)),
        (#"{"architectures": ["BertForSequenceClassification"], "id2label": {"0": "a"}}"#, .rerank),
        (#"{"architectures": ["BertForSequenceClassification"], "id2label": {"0": "a", "1": "b"}}"#, .pooling),
        (#"{"num_mel_bins": 80}"#, .transcription), ("{}", nil),
    ])
    func capability(config: String, expected: ModelCapability?) throws {
        #expect(try facts(config: config).capability == expected)
    }

    @Test(arguments: [
        (#"{"n_positions": 1024}"#, Int?.some(1024)), (#"{"text_config": {"max_position_embeddings": 8192}}"#, 8192),
        (#"{"max_position_embeddings": 4096, "model_max_length": 32768}"#, 32768), (#"{"max_seq_len": 1e30}"#, nil),
    ])
    func context(config: String, tokens: Int?) throws { #expect(try facts(config: config).contextTokens == tokens) }

    @Test func onlyOneFormOfTheWeightsCountsAndWideOnesAreHalved() throws {
        let files = ["model-1.safetensors": 4e9, "model-2.safetensors": 4e9, "pytorch_model.bin": 8e9]
        #expect(try facts(files: files).weightBytes == 8e9)
        #expect(try facts(config: #"{"torch_dtype": "float32"}"#, files: files).weightBytes == 4e9)
    }

    @Test(arguments: [
        ("adapter_config.json", "is a LoRA adapter"), ("model.safetensors", "git lfs"),
    ])
    func aFolderWithoutWeightsIsExplained(file: String, reason: String) throws {
        let failure = try #require(throws: CommandFailure.self) { try facts(files: [file: 130]) }
        #expect(failure.message.contains(reason))
    }
}
