import Base
import Transport
import Trust

/// Calls Globus Auth and Groups, without retries.
struct AuthService: Sendable {
    let services: GlobusServices
    let web: WebClient

    /// Maximum size of a response, in bytes.
    static let maxResponseBytes = 1 << 20
    /// Timeout of one call, in seconds.
    static let timeoutSeconds = 10.0

    /// How a client authenticates.
    enum Credentials: Sendable {
        case confidential(GlobusClient)
        /// A native application has no secret; its id is in the form.
        case publicClient
    }

    func post(_ path: String, _ form: [(String, String)], _ credentials: Credentials) async throws(GlobusError) -> WireValue
    {
        var fields = [("Accept", "application/json")]
        if case .confidential(let client) = credentials {
            let secret = try client.secret()
            fields.append(("Authorization", "Basic " + Base64.encode(Array("\(client.clientID):\(secret)".utf8))))
        }
        fields.append(("Content-Type", "application/x-www-form-urlencoded"))
        let request = WebRequest(
            method: "POST", url: services.auth + path, fields: fields.map { (name: $0.0, value: $0.1) },
            body: Array(FormBody.encode(form).utf8), timeoutSeconds: Self.timeoutSeconds,
            maxResponseBytes: Self.maxResponseBytes)
        do throws(GlobusError) { return try await send(request, "Globus Auth") } catch {
            guard error.name == "invalid_client" || (error.code == .unauthorized && error.name == nil) else { throw error }
            throw GlobusError(
                .unauthorized,
                "Globus Auth does not know this node's client id and secret (clientId and secretFile in globusCompute or authentication.globus)",
                status: error.status, name: "invalid_client")
        }
    }

    /// Calls the Globus Auth management API with the client's own credentials.
    func manage(_ method: String, _ path: String, body: String? = nil, as client: GlobusClient) async throws(GlobusError)
        -> WireValue
    {
        let basic = Base64.encode(Array("\(client.clientID):\(try client.secret())".utf8))
        return try await send(
            WebRequest(
                method: method, url: services.auth + path,
                fields: [
                    ("Accept", "application/json"), ("Content-Type", "application/json"),
                    ("Authorization", "Basic \(basic)"),
                ],
                body: body.map { Array($0.utf8) }, timeoutSeconds: Self.timeoutSeconds,
                maxResponseBytes: Self.maxResponseBytes),
            "Globus Auth")
    }

    func get(_ url: String, token: String, _ service: String) async throws(GlobusError) -> WireValue {
        try await send(
            WebRequest(
                url: url, fields: [("Accept", "application/json"), ("Authorization", "Bearer \(token)")],
                timeoutSeconds: Self.timeoutSeconds, maxResponseBytes: Self.maxResponseBytes), service)
    }

    private func send(_ request: WebRequest, _ service: String) async throws(GlobusError) -> WireValue {
        let response: WebResponse
        do throws(WebError) { response = try await web.send(request) } catch { throw GlobusError(error, service) }
        guard (200..<300).contains(response.status) else { throw GlobusError(response, service) }
        guard let body = WireValue.parseClaims(response.body) else {
            throw GlobusError(.protocolViolation, "\(service) returned a response that is not JSON", status: response.status)
        }
        return body
    }
}

/// Base URLs of the Globus services, without a trailing `/`.
public struct GlobusServices: Sendable, Equatable {
    /// Globus Auth: tokens, introspection, logins.
    public var auth = "https://auth.globus.org"
    /// Globus Groups: memberships.
    public var groups = "https://groups.api.globus.org"
    /// Globus Compute's web service.
    public var compute = "https://compute.api.globus.org"

    public init() {}

    /// Uses one address for all three services, as the emulator does.
    public init(everythingAt address: String) {
        auth = address
        groups = address
        compute = address
    }
}

/// A confidential application registered with Globus Auth.
public struct GlobusClient: Sendable {
    /// UUID of the application.
    public let clientID: String
    /// Returns the secret, which is reloaded when its file changes. It is never held longer than one call.
    public let secret: @Sendable () throws(GlobusError) -> String

    public init(clientID: String, secret: @escaping @Sendable () throws(GlobusError) -> String) {
        self.clientID = clientID
        self.secret = secret
    }
}

/// `application/x-www-form-urlencoded` as Python's `urlencode` writes it, which is what Globus' SDK sends.
enum FormBody {
    static func encode(_ pairs: [(String, String)]) -> String {
        pairs.map { "\(escape($0.0))=\(escape($0.1))" }.joined(separator: "&")
    }

    static func escape(_ text: String) -> String { percentEncoded(text).replacing("%20", with: "+") }
}

/// Reads the claims of tokens and the responses of identity providers.
extension WireValue {
    /// Maximum nesting depth. Tokens are untrusted input and are parsed on an event loop's stack.
    private static let maxDepth = 32

    static func parseClaims(_ bytes: [UInt8]) -> WireValue? {
        var limits = ParseLimits()
        limits.depth = maxDepth
        return try? WireJSON.parse(bytes, limits: limits)
    }

    /// Upper limit on numbers in any unit, so that arithmetic on them cannot overflow. As seconds since 1970, this is the year 33658.
    static let maxCount: UInt64 = 1_000_000_000_000

    /// The value as a non-negative integer, also from a string or a decimal; clamped to `maxCount`.
    var count: UInt64? {
        let found: UInt64? =
            switch self {
            case .integer(let found): UInt64(exactly: found)
            case .double(let found):
                found >= Double(Self.maxCount) ? Self.maxCount : UInt64(exactly: found.rounded(.down))
            case .largeInteger(let digits): digits.hasPrefix("-") ? nil : Self.maxCount
            case .string(let found): UInt64(found)
            default: nil
            }
        return found.map { min($0, Self.maxCount) }
    }

    /// The strings of a list, or a single string as a list.
    var texts: [String] { text.map { [$0] } ?? items?.compactMap(\.text) ?? [] }
}
