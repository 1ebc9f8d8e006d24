import Base
import Gossip
import Selection

/// What servers tell of their weights. Paths and names themselves are no evidence, because they differ between sites.
extension Observation {
    private static let commitDigits = 40
    /// The numbers of llama.cpp's `meta` that depend on the file alone.
    private static let shapeMembers = ["n_vocab", "n_embd", "n_params", "size"]

    package var evidentWeights: Weights { Weights(evidence, revision: revision, dtype: dtype) }

    /// Adds what the path of the weights shows: a snapshot in Hugging Face's cache, and the quantization of a GGUF file.
    mutating func readPathOfWeights() {
        guard base == nil, let parts = weights?.split(separator: "/"), let file = parts.last else { return }
        guard file.hasSuffix(".gguf") else {
            // The folders of one commit may hold different weights.
            if parts.dropLast().last == "snapshots" { record(commit: String(file)) }
            return
        }
        dtype = dtype ?? Self.quantization(inName: file)
    }

    /// Ignores the name of a branch or a tag.
    mutating func record(commit: String?) {
        guard let commit, commit.utf8.count == Self.commitDigits, commit.allSatisfy(\.isHexDigit) else { return }
        revision = commit
        evidence.digest = Weights.commitKind + commit
    }

    /// - Parameter meta: a GGUF file's metadata, as llama.cpp lists it.
    mutating func record(meta: WireValue?) {
        dtype = meta?["ftype"]?.text.flatMap(Self.quantization(ofFileType:))
        let numbers = Self.shapeMembers.compactMap { meta?[$0]?.positiveInteger }
        if !numbers.isEmpty { evidence.shape = numbers.map { String($0) }.joined(separator: "-") }
    }

    /// `Q4_K - Medium` becomes `Q4_K_M`, as in the names of files.
    private static func quantization(ofFileType type: String) -> String? {
        let sizes = [(" - Small", "_S"), (" - Medium", "_M"), (" - Large", "_L")]
        return quantization(inName: sizes.reduce(type) { $0.replacing($1.0, with: $1.1) }[...])
    }

    /// The last word such as `Q8_0`, `IQ4_XS` or `f16`, in capitals.
    static func quantization(inName name: Substring) -> String? {
        for word in name.uppercased().split(whereSeparator: { !$0.isLetter && !$0.isNumber && $0 != "_" }).reversed() {
            let parts = word.split(separator: "_")
            if let start = parts.lastIndex(where: isQuantization) { return parts[start...].prefix(3).joined(separator: "_") }
        }
        return nil
    }

    private static func isQuantization(_ word: Substring) -> Bool {
        if ["F16", "BF16", "FP16", "F32", "FP32", "MXFP4"].contains(word) { return true }
        return ["Q", "IQ", "TQ"].contains(word.dropLast()) && word.last?.isNumber == true
    }
}
