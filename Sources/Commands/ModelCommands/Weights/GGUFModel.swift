import CommandLine
import Configuration
import OperatingSystem

/// A model in llama.cpp's format.
struct GGUFModel {
    /// The options with which `llama-server` loads it.
    let arguments: [String]
    /// The total size of its files; nil if unknown.
    let bytes: Double?

    static let suffix = ".gguf"
    /// What llama.cpp takes from a repository by default.
    private static let usualQuantization = "Q4_K_M"
    private static let maxListedFiles = 8

    /// Nil unless the weights are in that format, and in no other.
    init?(_ weights: Weights, files: ModelFiles?) throws(CommandFailure) {
        let sizes = files?.sizes ?? [:]
        // A projector for images is no model, and neither is a later part of one.
        let models = sizes.keys.filter { $0.hasSuffix(Self.suffix) && !$0.contains("mmproj") && Self.isFirstPart($0) }
            .sorted()
        let hasOtherFormat = sizes.keys.contains { $0.hasSuffix(".safetensors") || $0.hasPrefix("pytorch_model") }
        let file: String?
        switch weights {
        case .folder(let path) where path.hasSuffix(Self.suffix):
            file = path.split(separator: "/").last.map(String.init)
            arguments = ["--model", path]
        case .folder(let path):
            guard !models.isEmpty, !hasOtherFormat else { return nil }
            guard models.count == 1 else { throw Self.choice(among: models, in: path, advice: "name one of them") }
            file = models[0]
            arguments = ["--model", "\(path)/\(models[0])"]
        case .hub(let repository, let revision, let quantization):
            guard quantization != nil || !models.isEmpty && !hasOtherFormat else { return nil }
            guard revision == nil else {
                throw CommandFailure(
                    exitCode: 2, message: "add: llama.cpp takes no --revision: download the file, and add its path")
            }
            let wanted = (quantization ?? Self.usualQuantization).lowercased()
            let named = models.first { $0.lowercased().split { ".-".contains($0) }.contains(wanted[...]) }
            file = named ?? (quantization == nil && models.count == 1 ? models[0] : nil)
            if let file {
                arguments = ["--hf-repo", repository, "--hf-file", file]
            } else if let quantization, files == nil || sizes.keys.contains(where: { $0.lowercased().contains(wanted) }) {
                // Large models have a folder for each quantization.
                arguments = ["--hf-repo", "\(repository):\(quantization)"]
            } else {
                throw Self.choice(among: models, in: repository, advice: "name its quantization, as in \(repository):Q8_0")
            }
        }
        let parts = sizes.filter { Self.stem($0.key) == file.map(Self.stem) }.map(\.value)
        bytes = parts.isEmpty ? nil : parts.reduce(0, +)
    }

    /// `NAME-00002-of-00003.gguf` is a part of `NAME.gguf`.
    private static func stem(_ file: String) -> String { file.replacing(/-[0-9]{5}-of-[0-9]{5}/, with: "") }

    private static func isFirstPart(_ file: String) -> Bool { stem(file) == file || file.contains("-00001-of-") }

    private static func choice(among files: [String], in place: String, advice: String) -> CommandFailure {
        guard !files.isEmpty else { return CommandFailure(exitCode: 1, message: "\(place) has no GGUF file of that name") }
        let names = files.prefix(maxListedFiles).map { Quoting.excerpt($0) }.joined(separator: ", ")
        let more = files.count > maxListedFiles ? " and more" : ""
        return CommandFailure(exitCode: 1, message: "\(place) has the GGUF files \(names)\(more): \(advice)")
    }
}
