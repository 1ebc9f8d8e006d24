import Base
import Transport

/// The response object of a request with `background: true`, for as long as no model has made one.
package struct BackgroundObject: Codable, Sendable, Equatable {
    package enum Status: String, Sendable {
        case queued, failed, cancelled
        case inProgress = "in_progress"
    }

    private let json: String

    package var byteCount: Int { json.utf8.count }

    /// Larger settings, such as hundreds of tools, are echoed only by the finished response.
    private static let maxSettingsBytes = 128 << 10

    /// - Parameters:
    ///   - request: a valid body.
    ///   - previous: the response that it continues.
    ///   - createdAt: seconds since 1970.
    package init(_ request: UnsafeRawBufferPointer, id: String, model: String, previous: String?, createdAt: UInt64) {
        let input = JSONMembers(request, ["input"])?.removing("input")
        let isSmall = request.count - (input?.range.count ?? 0) <= Self.maxSettingsBytes
        let settings = isSmall ? try? WireJSON.parse([input].compactMap(\.self).applied(in: request)) : nil
        let object = ResponseFrame(request: settings ?? .members([:]), name: "", createdAt: createdAt).object(
            .inProgress, model: model
        )
        .with("id", .string(id)).with("background", .bool(true)).with("store", .bool(true))
        .with("previous_response_id", previous.map(WireValue.string) ?? .null)
        json = String(decoding: object.json, as: UTF8.self)
    }

    /// - Parameter waiting: why it does not run now.
    package func object(_ status: Status, waiting: String? = nil) -> [UInt8] {
        Self.edit(
            Array(json.utf8), ["status": jsonQuoted(status.rawValue), "mesh": #"{"waiting":\#(jsonQuoted(waiting))}"#])
    }

    /// The object with an error. OpenAI has few codes, so `reason` holds the node's own.
    package func failed(code: String?, message: String, status: Int? = nil) -> [UInt8] {
        let isRejected = status.map { (400..<500).contains($0) } ?? false
        let known = BrokenStream.code(code)
        let error = WireValue.members([
            "code": .string(isRejected && known != code ? "invalid_prompt" : known), "message": .string(message),
            "reason": code.map(WireValue.string) ?? .null,
        ])
        return Self.edit(
            Array(json.utf8),
            ["status": jsonQuoted(Status.failed.rawValue), "error": String(decoding: error.json, as: UTF8.self)])
    }

    /// A model's response object, as that of the request which was made at `createdAt`.
    package static func finished(_ object: [UInt8], createdAt: UInt64) -> [UInt8] {
        edit(object, ["background": "true", "store": "true", "created_at": "\(createdAt)"])
    }

    /// - Parameter members: their new values as JSON.
    private static func edit(_ object: [UInt8], _ members: KeyValuePairs<StaticString, String>) -> [UInt8] {
        object.withUnsafeBytes { bytes in
            guard let found = JSONMembers(bytes, members.map(\.key)), !found.isEmpty else { return object }
            return members.map { found.setting($0.key, to: $0.value.utf8) }.inOrder.applied(in: bytes)
        }
    }
}
