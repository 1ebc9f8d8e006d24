import Base
import Logins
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
        case confidential(ConfidentialClient)
        /// A native application has no secret; its id is in the form.
        case publicClient
    }

    func post(_ path: String, _ form: [(String, String)], _ credentials: Credentials) async throws(ServiceError) -> WireValue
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
        do throws(ServiceError) { return try await send(request, "Globus Auth") } catch {
            guard error.name == "invalid_client" || (error.code == .unauthorized && error.name == nil) else { throw error }
            throw ServiceError(
                .unauthorized,
                "Globus Auth does not know this node's client id and secret (clientId and secretFile in globusCompute or authentication.globus): "
                    + error.message,
                status: error.status, name: "invalid_client")
        }
    }

    /// Calls the Globus Auth management API with the client's own credentials.
    func manage(_ method: String, _ path: String, body: String? = nil, as client: ConfidentialClient)
        async throws(ServiceError)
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

    func get(_ url: String, token: String, _ service: String) async throws(ServiceError) -> WireValue {
        try await send(
            WebRequest(
                url: url, fields: [("Accept", "application/json"), ("Authorization", "Bearer \(token)")],
                timeoutSeconds: Self.timeoutSeconds, maxResponseBytes: Self.maxResponseBytes), service)
    }

    /// Adds the call's method and path to its errors.
    private func send(_ request: WebRequest, _ service: String) async throws(ServiceError) -> WireValue {
        do throws(ServiceError) { return try await fetch(request, service) } catch {
            let path = request.url.prefix { $0 != "?" }.split(separator: "/").dropFirst(2).joined(separator: "/")
            var named = error
            named.message = "\(request.method) /\(path): \(error.message)"
            throw named
        }
    }

    private func fetch(_ request: WebRequest, _ service: String) async throws(ServiceError) -> WireValue {
        let response: WebResponse
        do throws(WebError) { response = try await web.send(request) } catch { throw ServiceError(error, service) }
        guard (200..<300).contains(response.status) else { throw ServiceError(response, service) }
        guard let body = WireValue.parseClaims(response.body) else {
            throw ServiceError(
                .protocolViolation, "\(service) returned a response that is not JSON", status: response.status)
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
