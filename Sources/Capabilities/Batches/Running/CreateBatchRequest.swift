import API
import APITypes
import Base
import LocalModels
import OperatingSystem

/// The parsed body of `POST /v1/batches`.
struct CreateBatchRequest {
    let file: String
    let route: InferenceRoute
    let window: String
    let windowSeconds: UInt64
    let metadata: [String: String]?
    /// How long the results are retained; nil for the site's retention.
    let outputSeconds: UInt64?
    /// If the file is a table: what to ask of its rows.
    let table: WireValue?

    /// A table's prompts are part of it.
    static let maxBytes = 131_072
    /// The maximum completion window.
    static let maxWindowSeconds: UInt64 = 30 * 86_400
    static let maxMetadataEntries = 16
    static let expirySecondsRange: ClosedRange<Int64> = 3600...2_592_000

    /// Creates a request with a window of 24 hours, for requests that the node has written itself.
    ///
    /// - Parameter file: the file that holds the requests.
    init(_ route: InferenceRoute, in file: StoredObjectID) {
        self.file = "\(file)"
        self.route = route
        window = "24h"
        windowSeconds = 86_400
        metadata = nil
        outputSeconds = nil
        table = nil
    }

    /// - Throws: 400 naming the field.
    init(_ body: [UInt8]) throws(APIError) {
        let request = try Self.object(body)
        guard let file = request["input_file_id"]?.text else {
            throw Self.invalidParameter("input_file_id", "the id of a file that was uploaded with the purpose `batch`")
        }
        guard let route = request["endpoint"]?.text.flatMap({ BatchLine.route($0) }) else {
            throw Self.invalidParameter("endpoint", "one of \(BatchLine.routeList)")
        }
        guard let window = request["completion_window"]?.text, let seconds = Self.seconds(window) else {
            throw Self.invalidParameter("completion_window", "`24h`, or another time in s, m, h or d, up to 30d")
        }
        self.file = file
        self.route = route
        self.window = window
        windowSeconds = seconds
        metadata = try Self.metadata(request["metadata"])
        outputSeconds = try Self.expiry(request["output_expires_after"], "output_expires_after")
        table = request["table"].flatMap { $0.isNull ? nil : $0 }
        if table != nil, route != .chat {
            throw Self.invalidParameter("endpoint", "\(InferenceRoute.chat.path) for a table")
        }
    }

    static func object(_ body: [UInt8]) throws(APIError) -> WireValue {
        guard let request = try? WireJSON.parse(body), case .dictionary = request else {
            throw APIError(400, code: "invalid_json", "the body is not a JSON object")
        }
        return request
    }

    /// Parses a duration: `24h` → 86400. Returns nil if it is invalid or too long.
    static func seconds(_ text: String) -> UInt64? {
        Lifetime.seconds(text, maximumDigits: 8).flatMap { $0 <= maxWindowSeconds ? UInt64($0) : nil }
    }

    private static func metadata(_ value: WireValue?) throws(APIError) -> [String: String]? {
        guard let value, !value.isNull else { return nil }
        guard case .dictionary(let pairs) = value, pairs.count <= maxMetadataEntries else {
            throw invalidParameter("metadata", "an object of at most \(maxMetadataEntries) strings")
        }
        var metadata: [String: String] = [:]
        for pair in pairs {
            guard let name = pair.key.text, let text = pair.value.text, name.count <= 64, text.count <= 512 else {
                throw invalidParameter("metadata", "strings of up to 512 characters, with keys of up to 64")
            }
            metadata[name] = text
        }
        return metadata
    }

    /// `{"anchor":"created_at","seconds":N}`.
    private static func expiry(_ value: WireValue?, _ name: String) throws(APIError) -> UInt64? {
        guard let value, !value.isNull else { return nil }
        guard value["anchor"]?.text == "created_at", case .integer(let seconds)? = value["seconds"],
            expirySecondsRange.contains(seconds)
        else { throw invalidParameter(name, #"{"anchor":"created_at","seconds":N}, from 3600 to 2592000"#) }
        return UInt64(seconds)
    }

    private static func invalidParameter(_ name: String, _ allowed: String) -> APIError {
        .invalidParameter(name, "`\(name)` takes \(allowed)")
    }
}
