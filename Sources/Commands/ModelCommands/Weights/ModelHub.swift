import Base
import ClientCommands
import Configuration
import OperatingSystem
import Transport
import Trust

/// Reads one repository of Hugging Face, or of the mirror in HF_ENDPOINT. It never fetches weights.
struct ModelHub {
    enum Failure: Error {
        /// The hub gave no answer about the model.
        case unreachable(String)
        case refused(String)

        var message: String {
            switch self {
            case .unreachable(let message), .refused(let message): message
            }
        }
    }

    static let tokenVariable = "HF_TOKEN"
    private static let timeoutSeconds = 20.0
    private static let maxRedirects = 5

    let repository: String
    let revision: String?
    private let base = (Environment.value("HF_ENDPOINT") ?? "https://huggingface.co").withoutTrailingSlashes

    func files() throws(Failure) -> ModelFiles {
        let version = percentEncoded(revision ?? "main")
        let about = try json("/api/models/\(repository)" + (revision == nil ? "" : "/revision/\(version)"))
        var sizes: [String: Double] = [:]
        for file in try json("/api/models/\(repository)/tree/\(version)").children {
            guard let path = file["path"]?.text, let size = file["size"]?.number else { continue }
            sizes[path] = size
        }
        var files = ModelFiles(name: repository, sizes: sizes) { (file) throws(CommandFailure) in
            do throws(Failure) { return try get("/\(repository)/resolve/\(version)/\(file)") } catch {
                throw CommandFailure(exitCode: 1, message: error.message)
            }
        }
        files.commit = about["sha"]?.text.flatMap { HubCache.isCommit($0) ? $0 : nil }
        files.needsToken = ["gated", "private"].contains { !["false", "null"].contains(about[$0]?.json ?? "null") }
        return files
    }

    private func json(_ path: String) throws(Failure) -> JSON5Value {
        let body = try get(path)
        guard let document = try? JSON5Reader.read(body, atMost: ModelFiles.maxJSONBytes) else {
            throw .unreachable("\(base) does not answer with JSON")
        }
        return document.root
    }

    private func get(_ path: String) throws(Failure) -> [UInt8] {
        var url = base + path
        for _ in 0...Self.maxRedirects {
            let response = try send(to: url)
            if response.status == 200 { return response.body }
            guard (300..<400).contains(response.status), let location = response.field("location") else {
                throw failure(response)
            }
            url = location.hasPrefix("/") ? Self.origin(of: url) + location : location
        }
        throw .unreachable("\(base) redirects more than \(Self.maxRedirects) times")
    }

    private func send(to url: String) throws(Failure) -> WebResponse {
        var request = WebRequest(url: url, timeoutSeconds: Self.timeoutSeconds, maxResponseBytes: ModelFiles.maxJSONBytes)
        if let token = Self.token, Self.origin(of: url) == Self.origin(of: base) {
            request.fields.append((name: "Authorization", value: "Bearer \(token)"))
        }
        do throws(WebError) { return try BlockingHTTP.sendToPublicService(request) } catch {
            throw .unreachable("cannot reach \(base): \(printable(error.message.utf8))")
        }
    }

    private static func origin(of url: String) -> String {
        url.split(separator: "/", omittingEmptySubsequences: false).prefix(3).joined(separator: "/")
    }

    private func failure(_ response: WebResponse) -> Failure {
        let login =
            Self.token == nil ? "run hf auth login, or set \(Self.tokenVariable)" : "check that your token may read it"
        switch (response.field("x-error-code"), response.status) {
        case ("GatedRepo", _):
            return .refused("\(repository) is gated: ask for access at \(base)/\(repository), then \(login)")
        case ("RevisionNotFound", _): return .refused("\(repository) has no revision \(Quoting.excerpt(revision ?? "main"))")
        case (nil, 401) where Self.token != nil:
            return .refused(
                "\(base) refuses your token, which may have expired: run hf auth login, or renew \(Self.tokenVariable)")
        // Without a token, the hub does not tell a private repository from none.
        case (_, 401), (_, 404):
            return .refused(
                "\(base) has no model \(repository), nor is it a folder: check the name; if it is private, \(login)")
        default:
            let words = response.field("x-error-message").map { Array($0.utf8) } ?? response.body
            return .unreachable("\(base) answered \(response.status) for \(repository): \(printable(words))")
        }
    }

    private static let token: String? = {
        let file = Environment.value("HF_TOKEN_PATH") ?? "\(HubCache.home)/token"
        let token = SecretText.token(in: Environment.value(tokenVariable) ?? (try? PublicFile.readText(file)) ?? "")
        return !token.isEmpty && Names.isVisible(token) ? token : nil
    }()
}

/// Where Hugging Face's libraries keep what they have downloaded.
enum HubCache {
    static let folderPrefix = "models--"
    private static let commitDigits = [40, 64]

    static var home: String {
        let caches = Environment.value("XDG_CACHE_HOME") ?? "\(Environment.value("HOME") ?? "~")/.cache"
        return Environment.value("HF_HOME") ?? "\(caches)/huggingface"
    }

    static var folder: String { Environment.value("HF_HUB_CACHE") ?? "\(home)/hub" }

    /// The variables that lead a job to the same cache and token. A job has the node's variables, and not this command's.
    static var variables: [String] {
        let movesHome = ["HF_HOME", "XDG_CACHE_HOME"].contains { Environment.value($0) != nil }
        guard movesHome || Environment.value("HF_HUB_CACHE") != nil else { return [] }
        return (movesHome ? ["HF_HOME=\(ConfigurationFile.absolute(home))"] : []) + [
            "HF_HUB_CACHE=\(ConfigurationFile.absolute(folder))"
        ]
    }

    static func isCommit(_ text: String) -> Bool {
        commitDigits.contains(text.utf8.count) && text.allSatisfy { $0.isASCII && $0.isHexDigit }
    }

    static func files(of repository: String, revision: String?) -> ModelFiles? {
        let model = "\(folder)/\(folderPrefix)\(repository.replacing("/", with: "--"))"
        let reference = (try? PublicFile.readText("\(model)/refs/\(revision ?? "main")")).map(SecretText.token)
        guard let commit = reference ?? revision, isCommit(commit) else { return nil }
        var files = try? ModelFiles(folder: "\(model)/snapshots/\(commit)")
        files?.commit = commit
        return files
    }
}
