import Base
import Configuration
import Storage

/// What Open WebUI needs beyond an address, a key and a chat model.
package struct OpenWebUI: Sendable {
    /// The model for documents. If nil, the settings for documents stay as they are.
    package var embeddingModel: ListedOffer?
    /// The secret with which it signs the names of its users; nil unless the node has it.
    package var secret: String?

    private static let keyVariable = "OPENAI_API_KEY"
    private static let embeddingVariable = "RAG_EMBEDDING_MODEL"
    /// For a server that reports a context only once the model is loaded. Few embedding models have less.
    private static let assumedEmbeddingTokens = 512
    /// Room for the markers that a model adds to a text.
    private static let markerTokens = 12
    /// The upper bound is Open WebUI's default.
    private static let chunkCharacters = 50...1000
    private static let overlapsPerChunk = 10
    /// By default it sends all chunks of a document at once, and they expire in the queue.
    private static let concurrentChunks = 2

    package static func path(_ target: ClientTarget) -> String { "\(target.configHome)/meshnode/open-webui.env" }

    package static func storedKey(_ target: ClientTarget) -> String? { existing(target).variable(keyVariable) }
    package static func storedEmbeddingModel(_ target: ClientTarget) -> String? {
        existing(target).variable(embeddingVariable)
    }

    private static func existing(_ target: ClientTarget) -> ExistingSettings { target.existingSettings(path(target)) }

    static func file(_ target: ClientTarget) -> ClientFile {
        let key = SettingValue.text(target.key ?? "$\(ClientKey.variable)")
        var file = ClientFile(
            path(target), .variables,
            [
                "OPENAI_API_BASE_URL": .text(target.api), keyVariable: key, "DEFAULT_MODELS": .text(target.model),
                // It would prefer a server on its own machine to the node.
                "ENABLE_OLLAMA_API": "false",
                // These default to OpenAI's, whatever the address above is.
                "RAG_OPENAI_API_BASE_URL": .text(target.api), "RAG_OPENAI_API_KEY": key,
            ], containsKey: true)
        // Without this, only its administrators see a model. One that was set up before may have rules of its own.
        if storedKey(target) == nil {
            file.settings.append(Setting("BYPASS_MODEL_ACCESS_CONTROL", "true"))
            file.note = "all its users see all its models; to choose in its Admin Panel, remove BYPASS_MODEL_ACCESS_CONTROL"
        }
        return file.adding(target.openWebUI.documentSettings + target.openWebUI.userSettings)
    }

    private var documentSettings: [Setting] {
        guard let embeddingModel else { return [] }
        // In a table of numbers, each character can be a token.
        let room = (embeddingModel.contextTokens ?? Self.assumedEmbeddingTokens) - Self.markerTokens
        let characters = min(max(room, Self.chunkCharacters.lowerBound), Self.chunkCharacters.upperBound)
        return [
            Setting("RAG_EMBEDDING_ENGINE", "openai"), Setting(Self.embeddingVariable, .text(embeddingModel.id)),
            Setting("RAG_EMBEDDING_CONCURRENT_REQUESTS", .integer(Self.concurrentChunks)),
            Setting("CHUNK_SIZE", .integer(characters)),
            Setting("CHUNK_OVERLAP", .integer(characters / Self.overlapsPerChunk)),
        ]
    }

    private var userSettings: [Setting] {
        guard let secret else { return [] }
        return [
            Setting("ENABLE_FORWARD_USER_INFO_HEADERS", "true"),
            Setting("FORWARD_USER_INFO_HEADER_JWT_SECRET", .text(secret)),
        ]
    }

    @Sendable
    static func start(_ target: ClientTarget) -> String {
        let file = shellQuoted(path(target))
        let network = WebAddress(target.node)?.isLoopback == true ? " --network host" : ""
        let mountedRoots = target.rootsFile.map {
            " -v \(shellQuoted("\($0):/roots.pem:ro")) -e SSL_CERT_FILE=/roots.pem -e REQUESTS_CA_BUNDLE=/roots.pem"
        }
        let roots = target.rootsFile.map { "SSL_CERT_FILE=\(shellQuoted($0)) REQUESTS_CA_BUNDLE=\(shellQuoted($0)) " }
        return """
            docker run\(network)\(mountedRoots ?? "") --env-file \(file) … ghcr.io/open-webui/open-webui
            or: (set -a; . \(file); \(roots ?? "")open-webui serve)
            it takes addresses and keys from that file only at its first start; if it has run before: \(advice(target))
            """
    }

    private static func advice(_ target: ClientTarget) -> String {
        "in Admin Panel > Settings, under Connections and under Documents, enter \(target.api) with the key in \(path(target)), "
            + "and switch the other connections off"
    }

    /// Open WebUI copies its variables to its database at its first start, and reads them from there afterwards.
    @Sendable
    static func overrides(_ target: ClientTarget) -> [String] {
        let file = existing(target)
        let lists = ["OPENAI_API_BASE_URLS", "OPENAI_API_KEYS"].compactMap { file.override($0, file.variable($0)) }
        let folders = [
            target.variable("DATA_DIR"), "\(target.home)/.open-webui", "/var/lib/docker/volumes/open-webui/_data",
        ]
        return lists
            + folders.compactMap { folder in
                guard let path = folder.map({ "\($0)/webui.db" }), let stored = try? storedConfiguration(path),
                    let problem = problem(in: stored, target)
                else { return nil }
                return "\(path) has \(problem): \(advice(target))"
            }
    }

    private static func problem(in stored: String, _ target: ClientTarget) -> String? {
        if stored.contains("api_base_urls"), !stored.contains(target.api) || !stored.contains(target.key ?? "") {
            return "another address or key"
        }
        // A setting is a row, or in earlier versions a member of one JSON object.
        let letters = stored.filter(\.isLetter)
        let goesAround = ["ollamaenabletrue", "embeddingengineollama"].contains { letters.contains($0) }
        return goesAround ? "a connection that goes around the node" : nil
    }

    /// The first columns of all rows, whose layout differs between versions.
    private static func storedConfiguration(_ path: String) throws(StorageError) -> String {
        let database = try Database(path: path, creates: false)
        var rows = try database.prepare("SELECT * FROM config")
        var text = ""
        while try rows.step() { text += (rows.text(0) ?? "") + (rows.text(1) ?? "") }
        return text
    }
}
