import CommandLine
import Configuration
import OperatingSystem

/// What an inference server loads.
enum Weights {
    /// - Parameter quantization: which of a repository's GGUF files, as in `OWNER/NAME:Q8_0`.
    case hub(repository: String, revision: String?, quantization: String?)
    /// An absolute path, which may also be that of a GGUF file.
    case folder(String)

    private static let hubPages = ["https://huggingface.co/", "https://hf.co/", "huggingface.co/", "hf.co/"]

    /// Nil if the argument is a service's address, or nothing of the kind.
    init?(_ source: String, _ invocation: Invocation) throws(CommandFailure) {
        let page = Self.hubPages.first(where: source.hasPrefix)
        let parts = String(source.trimmingPrefix(page ?? "")).withoutTrailingSlashes.split(separator: ":", maxSplits: 1)
        let name = String(parts.first ?? "")
        let quantization = parts.dropFirst().first.map(String.init)
        if ["/", "./", "../"].contains(where: source.hasPrefix) || FileText.exists(source) {
            try invocation.refuse(
                [JobOptions.revision], "is for a model on Hugging Face, and \(Quoting.excerpt(source)) is a folder")
            self = .folder(try Self.path(source))
        } else if Self.isRepository(name), quantization.map({ Self.isRepository("a/\($0)") }) ?? true {
            self = .hub(repository: name, revision: invocation.text(JobOptions.revision), quantization: quantization)
        } else if page != nil || !source.contains("://") && JobOptions.all.contains(where: invocation.has) {
            throw CommandFailure(
                exitCode: 2,
                message:
                    "add: \(Quoting.excerpt(source)) is neither a folder nor a name on Hugging Face, such as Qwen/Qwen3-8B")
        } else {
            return nil
        }
    }

    /// Links stay, because compute nodes may resolve them in another way.
    private static func path(_ source: String) throws(CommandFailure) -> String {
        let path = "/" + ConfigurationFile.absolute(source).split(separator: "/").filter { $0 != "." }.joined(separator: "/")
        // A job replaces words in braces, such as {port}.
        guard path.unicodeScalars.contains(where: { $0 == "{" || $0.properties.generalCategory == .control }) else {
            return path
        }
        throw CommandFailure(
            exitCode: 2, message: "add: the path \(Quoting.json(path)) has a brace or a control character: name a link to it"
        )
    }

    /// `OWNER/NAME`. An owner has no dot, unlike a host.
    static func isRepository(_ text: String) -> Bool {
        func isAlphanumeric(_ byte: UInt8) -> Bool { Names.isLetter(byte) || Names.isDigit(byte) }
        let parts = text.split(separator: "/", omittingEmptySubsequences: false)
        return parts.count == 2 && !parts[0].contains(".")
            && parts.allSatisfy { part in
                part.utf8.first.map(isAlphanumeric) == true
                    && part.utf8.allSatisfy { isAlphanumeric($0) || "-_.".utf8.contains($0) }
            }
    }

    /// As `vllm serve` takes it.
    var argument: String {
        switch self {
        case .hub(let repository, _, _): repository
        case .folder(let path): path
        }
    }

    /// `qwen3-8b` for `Qwen/Qwen3-8B`, and for a snapshot of it in a cache.
    var defaultName: String {
        let parts = argument.split(separator: "/")
        let cached = parts.last { $0.hasPrefix(HubCache.folderPrefix) }?.split(separator: "--").last
        let name = (cached ?? parts.last ?? "").lowercased().replacing(/(-[0-9]{5}-of-[0-9]{5})?[-.]gguf$/, with: "")
        let words = name.split {
            !$0.isASCII || !($0.isLetter || $0.isNumber || "._".contains($0))
        }
        return words.joined(separator: "-")
    }
}
