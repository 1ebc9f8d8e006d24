import API
import Base
import Gossip
import OperatingSystem
import Selection
import Storage
import Trust

/// The parameters of a batch: `manifest.json`, written once.
struct BatchManifest: Sendable, Equatable {
    var id: String
    var owner: ResourceOwner
    var terms: StoredTerms
    /// The endpoint of every line, such as `/v1/chat/completions`.
    var endpoint: String
    var inputFile: String
    /// Number of requests in the input; if nil, they are counted when the batch starts.
    var requests: Int?
    /// The completion window as requested (`24h`), and in seconds.
    var window: String
    var windowSeconds: UInt64
    var metadata: [String: String]?
    /// Seconds since 1970.
    var createdAt: UInt64
    /// The result files, available once the batch has ended.
    var output: ResultFile
    var errors: ResultFile
    /// How long the result files are retained after creation; if nil, as long as the batch.
    var outputSeconds: UInt64?
    /// Set if the requests were made from a table.
    var table: BatchTable?
    /// Set if the batch is a background response.
    var response: BackgroundResponse?

    /// A file that the batch will produce.
    struct ResultFile: Codable, Sendable, Equatable {
        var id: String
        /// Like `ResourceOwner.proof`, but for this file.
        var proof: [UInt8]?
    }

    /// When the completion window ends, in seconds since 1970.
    var expiresAt: UInt64 { createdAt + windowSeconds }

    /// The label of the batch and its results.
    func label(in state: BatchState) -> DataLabel { terms.label.combined(with: state.inheritedLabel ?? DataLabel()) }
}

/// The members of the terms stand beside the others, where nodes of every release that take over a batch look for them.
extension BatchManifest: Codable {
    private enum CodingKeys: CodingKey {
        case id, owner, endpoint, inputFile, requests, window, windowSeconds, metadata, createdAt, output, errors
        case outputSeconds, table, response
    }

    init(from decoder: any Decoder) throws {
        terms = try StoredTerms(from: decoder)
        let values = try decoder.container(keyedBy: CodingKeys.self)
        id = try values.decode(String.self, forKey: .id)
        owner = try values.decode(ResourceOwner.self, forKey: .owner)
        endpoint = try values.decode(String.self, forKey: .endpoint)
        inputFile = try values.decode(String.self, forKey: .inputFile)
        requests = try values.decodeIfPresent(Int.self, forKey: .requests)
        window = try values.decode(String.self, forKey: .window)
        windowSeconds = try values.decode(UInt64.self, forKey: .windowSeconds)
        metadata = try values.decodeIfPresent([String: String].self, forKey: .metadata)
        createdAt = try values.decode(UInt64.self, forKey: .createdAt)
        output = try values.decode(ResultFile.self, forKey: .output)
        errors = try values.decode(ResultFile.self, forKey: .errors)
        outputSeconds = try values.decodeIfPresent(UInt64.self, forKey: .outputSeconds)
        table = try values.decodeIfPresent(BatchTable.self, forKey: .table)
        response = try values.decodeIfPresent(BackgroundResponse.self, forKey: .response)
    }

    func encode(to encoder: any Encoder) throws {
        try terms.encode(to: encoder)
        var values = encoder.container(keyedBy: CodingKeys.self)
        try values.encode(id, forKey: .id)
        try values.encode(owner, forKey: .owner)
        try values.encode(endpoint, forKey: .endpoint)
        try values.encode(inputFile, forKey: .inputFile)
        try values.encodeIfPresent(requests, forKey: .requests)
        try values.encode(window, forKey: .window)
        try values.encode(windowSeconds, forKey: .windowSeconds)
        try values.encodeIfPresent(metadata, forKey: .metadata)
        try values.encode(createdAt, forKey: .createdAt)
        try values.encode(output, forKey: .output)
        try values.encode(errors, forKey: .errors)
        try values.encodeIfPresent(outputSeconds, forKey: .outputSeconds)
        try values.encodeIfPresent(table, forKey: .table)
        try values.encodeIfPresent(response, forKey: .response)
    }
}

/// A request's terms as a batch stores them. `BatchJob.terms` makes them a request's again.
struct StoredTerms: Codable, Sendable, Equatable {
    /// Raise it with each new term. A node does not run a batch that has terms which it cannot keep.
    static let currentVersion = 2

    /// Nil in the first version, which had no end user and no residency.
    var termsVersion: Int? = currentVersion
    /// The user's identity when the batch was created, as JSON.
    var identity: String
    var endUser: EndUser?
    /// ID of the API key that created the batch; nil for other tokens. Its limits are looked up when a line runs.
    var key: String?
    /// Hex SHA-256 of the static token that created the batch; nil for other tokens or if an earlier version wrote the manifest.
    var token: String?
    /// See `RequestConditions.fields`.
    var fields: [String: String] = [:]

    var isFromLaterRelease: Bool { (termsVersion ?? 1) > Self.currentVersion }
    var project: String? { fields[RequestConditions.projectField] }
    var label: DataLabel { RequestConditions.label(in: fields) }
}

extension StoredTerms {
    init(_ terms: RequestTerms) {
        let caller = terms.caller
        self.init(
            identity: String(decoding: JSONCoding.encode(caller.user.identity) ?? [], as: UTF8.self),
            endUser: caller.user.endUser, key: caller.key?.id, token: caller.token?.hex, fields: terms.conditions.fields)
    }
}
