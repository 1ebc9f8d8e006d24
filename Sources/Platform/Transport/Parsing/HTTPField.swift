/// One field of a head, as offsets into the bytes that were parsed.
public struct HTTPField: Sendable {
    public let name: HTTPFieldName
    private let nameStart: UInt32
    private let nameEnd: UInt32
    private let valueStart: UInt32
    private let valueEnd: UInt32

    @inline(__always)
    init(name: HTTPFieldName, nameRange: Range<Int>, valueRange: Range<Int>) {
        self.name = name
        nameStart = UInt32(truncatingIfNeeded: nameRange.lowerBound)
        nameEnd = UInt32(truncatingIfNeeded: nameRange.upperBound)
        valueStart = UInt32(truncatingIfNeeded: valueRange.lowerBound)
        valueEnd = UInt32(truncatingIfNeeded: valueRange.upperBound)
    }

    /// The name as it was written, without the colon.
    public var nameRange: Range<Int> { Range(uncheckedBounds: (Int(nameStart), Int(nameEnd))) }
    /// The value without the white space around it; may be empty.
    public var valueRange: Range<Int> { Range(uncheckedBounds: (Int(valueStart), Int(valueEnd))) }
}

/// The request methods that are distinguished. Methods are case-sensitive (RFC 9110 §9.1): `get` is `other`.
public enum HTTPMethod: UInt8, Sendable {
    case get, head, post, put, delete, patch, options, other
}

/// Size limits for a message head.
public struct HTTPLimits: Sendable {
    /// Maximum bytes from the start of the request line to the final CRLF. Exceeding it is 431, or 414 within the request line.
    public var headBytes = 65_536
    /// Maximum number of header lines. Exceeding it is 431.
    public var fields = 128

    public init() {}
}

/// Input that is not acceptable HTTP/1.1. The connection is closed after the error response.
public struct HTTPSyntaxError: Error, Equatable {
    /// The response status: 400, 414, 417, 431 or 505, or 502 if a server's response head is at fault.
    public var status: Int
    /// A description for the client's developer, with the RFC section.
    public var reason: String

    public init(status: Int, reason: String) {
        self.status = status
        self.reason = reason
    }
}

/// The field names that this program acts on; all others are `other` and pass through.
public enum HTTPFieldName: UInt8, Sendable {
    case other, host, connection, contentLength, transferEncoding, expect, authorization, contentType, accept, userAgent
    case date, server, keepAlive, proxyConnection, te, trailer, upgrade, xRequestID, traceparent, idempotencyKey
    case meshDeadline, meshResume, meshRequire, meshDataClass, meshSite, openAIProject, xForwardedFor, retryAfter, location
    case xAPIKey, cookie, setCookie, xMeshEntry, xMeshSite, xMeshVariant, xMeshRoute, xClientRequestID, contentEncoding
    case origin
    /// Any name that starts with `Meshnode-`: an internal header between nodes.
    case meshnode

    /// Whether the field belongs to one connection and is never passed on (RFC 9110 §7.6.1).
    public var isHopByHop: Bool {
        switch self {
        case .connection, .keepAlive, .proxyConnection, .te, .trailer, .upgrade, .transferEncoding: true
        default: false
        }
    }
}

extension HTTPFieldName {
    /// Whether a name begins with `Mesh-` or `X-Mesh-`, also with underscores for the hyphens.
    @inline(__always)
    public static func hasMeshPrefix(_ name: UnsafeRawBufferPointer) -> Bool {
        guard name.count >= 5 else { return false }
        let letter = UInt8(ascii: "m")
        guard name[0] | 0x20 == letter || name[2] | 0x20 == letter else { return false }
        return beginsWithMesh(name)
    }

    @inline(never)
    private static func beginsWithMesh(_ name: UnsafeRawBufferPointer) -> Bool {
        let start = beginsFolded(name, "x-") || beginsFolded(name, "x_") ? 2 : 0
        let rest = UnsafeRawBufferPointer(rebasing: name[start...])
        return beginsFolded(rest, "mesh-") || beginsFolded(rest, "mesh_")
    }

    /// Identifies a header name by length and then by comparison, without copying or hashing.
    @inline(__always)
    static func recognise(_ name: UnsafePointer<UInt8>, _ count: Int) -> HTTPFieldName {
        @inline(__always)
        func named(_ word: StaticString) -> Bool { equalsIgnoringCase(name, count, word) }
        switch count {
        case 2:
            if named("te") { return .te }
        case 4:
            if named("host") { return .host }
            if named("date") { return .date }
        case 6:
            if named("expect") { return .expect }
            if named("accept") { return .accept }
            if named("server") { return .server }
            if named("cookie") { return .cookie }
            if named("origin") { return .origin }
        case 7:
            if named("trailer") { return .trailer }
            if named("upgrade") { return .upgrade }
            // The name that Azure clients use.
            if named("api-key") { return .xAPIKey }
        case 8:
            if named("location") { return .location }
        case 9:
            if named("mesh-site") { return .meshSite }
            if named("x-api-key") { return .xAPIKey }
        case 10:
            if named("connection") { return .connection }
            if named("user-agent") { return .userAgent }
            if named("keep-alive") { return .keepAlive }
            if named("set-cookie") { return .setCookie }
        case 11:
            if named("traceparent") { return .traceparent }
            if named("mesh-resume") { return .meshResume }
            if named("retry-after") { return .retryAfter }
            if named("x-mesh-site") { return .xMeshSite }
        case 12:
            if named("content-type") { return .contentType }
            if named("x-request-id") { return .xRequestID }
            if named("mesh-require") { return .meshRequire }
            if named("x-mesh-entry") { return .xMeshEntry }
            if named("x-mesh-route") { return .xMeshRoute }
        case 13:
            if named("authorization") { return .authorization }
            if named("mesh-deadline") { return .meshDeadline }
        case 14:
            if named("content-length") { return .contentLength }
            if named("openai-project") { return .openAIProject }
            if named("x-mesh-variant") { return .xMeshVariant }
        case 15:
            if named("idempotency-key") { return .idempotencyKey }
            if named("mesh-data-class") { return .meshDataClass }
            if named("x-forwarded-for") { return .xForwardedFor }
        case 16:
            if named("proxy-connection") { return .proxyConnection }
            if named("content-encoding") { return .contentEncoding }
        case 17:
            if named("transfer-encoding") { return .transferEncoding }
        case 19:
            if named("x-client-request-id") { return .xClientRequestID }
        default: break
        }
        // Internal headers are matched by prefix, so they are checked last.
        return count >= 9 && equalsIgnoringCase(name, 9, "meshnode-") ? .meshnode : .other
    }
}
