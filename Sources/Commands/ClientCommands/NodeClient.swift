import APITypes
import Base
import CommandLine
import Configuration
import Gossip
import OperatingSystem
import Transport

/// A client for a running node's API.
package struct NodeClient {
    package let node: String
    private let credential: CallerCredential?

    private static let maxResponseBytes = 16 << 20
    private let timeoutSeconds: Double

    /// - Parameters:
    ///   - node: the base URL of the node's API.
    ///   - token: nil for unauthenticated requests.
    ///   - timeoutSeconds: the time limit per request.
    package init(node: String, token: String?, timeoutSeconds: Double = 10) throws(CommandFailure) {
        try self.init(
            node: node, credential: token.map { CallerCredential(token: $0, source: .explicit) },
            timeoutSeconds: timeoutSeconds
        )
    }

    /// Creates a client from `--node` and the caller's credential: `--token-file`, MESHNODE_TOKEN, or the stored login.
    package init(_ invocation: Invocation, timeoutSeconds: Double = 10) throws(CommandFailure) {
        let (node, credential) = try CallerCredential.find(invocation)
        try self.init(node: node, credential: credential, timeoutSeconds: timeoutSeconds)
    }

    package init(node: String, credential: CallerCredential?, timeoutSeconds: Double = 10) throws(CommandFailure) {
        guard credential?.isUsable ?? true else {
            throw CommandFailure(exitCode: 2, message: "the token contains invalid characters")
        }
        guard node.hasPrefix("http://") || node.hasPrefix("https://") else {
            throw CommandFailure(exitCode: 2, message: "--node must be an http or https URL, not \(node)")
        }
        self.node = node.withoutTrailingSlashes
        self.credential = credential
        self.timeoutSeconds = timeoutSeconds
        if let problem = credential?.recipient?.deliveryProblem { throw CommandFailure(exitCode: 1, message: problem) }
    }

    /// The caller's token, if it is an API key.
    package var apiKey: String? {
        guard let token = credential?.token, token.hasPrefix("mk_"), KeysCommand.Identity(of: self)?.key != nil else {
            return nil
        }
        return token
    }

    /// Returns the response, whatever its status. Throws if there is no response.
    ///
    /// - Parameter json: the request body.
    package func fetch(_ path: String, method: String = "GET", json: [UInt8]? = nil) throws(CommandFailure) -> WebResponse {
        var request = request(method, path)
        if json != nil { request.fields.append((name: "Content-Type", value: "application/json")) }
        request.body = json
        return try send(request)
    }

    /// - Throws: if the node cannot be reached.
    package func send(_ request: WebRequest) throws(CommandFailure) -> WebResponse {
        do throws(WebError) { return try transfer(request) } catch {
            throw CommandFailure(exitCode: 1, message: "cannot reach \(node): \(error.message)\(advice(for: error))")
        }
    }

    private func advice(for error: WebError) -> String {
        guard error.code == .tls else { return "" }
        // libcurl has one code for a wrong name and for an unknown root.
        guard error.message.contains("subject name") else {
            let hasRoots = BlockingHTTP.rootsFile(for: node) != nil
            return hasRoots ? "" : "; if the node has a root of its own, name that file in MESHNODE_CA"
        }
        let advice = "; use the name that is in the node's links"
        return WebAddress(node)?.isLoopback == true
            ? "\(advice), or http:// for a node of meshnode share" : "\(advice), or \(OfferedRoot.otherNameAdvice)"
    }

    /// Every request goes through here, because a command that watches can outlast its node.
    func transfer(_ request: WebRequest) throws(WebError) -> WebResponse {
        if let problem = credential?.recipient?.deliveryProblem {
            throw WebError(.unreachable, problem, mayHaveArrived: false)
        }
        return try BlockingHTTP.send(request)
    }

    /// Builds a request that carries the caller's credential.
    package func request(_ method: String, _ path: String) -> WebRequest {
        var fields = [(name: "Accept", value: "application/json")]
        if let credential { fields.append((name: "Authorization", value: "Bearer \(credential.token)")) }
        return WebRequest(
            method: method, url: node + path, fields: fields, timeoutSeconds: timeoutSeconds,
            maxResponseBytes: Self.maxResponseBytes)
    }

    /// Returns the body of a 2xx response. Throws a readable error for any other status.
    package func get(_ path: String, method: String = "GET", json: [UInt8]? = nil) throws(CommandFailure) -> [UInt8] {
        let response = try fetch(path, method: method, json: json)
        guard (200..<300).contains(response.status) else { throw CommandFailure(exitCode: 1, message: explain(response)) }
        noteReplicasAway(in: response.body, path: path, method: method)
        return response.body
    }

    /// Tells the user if a response names replicas that the node has not reached.
    func noteReplicasAway(in body: [UInt8], path: String, method: String) {
        // It is the last field of a response, which may be long.
        guard body.suffix(Self.maxReplicasBytes).contains("\"replicasAway\"".utf8),
            let away = JSONCoding.decode(ReplicasAway.self, body)?.replicasAway
        else { return }
        switch (method, path) {
        case ("GET", _): Self.note(replicasAway: away)
        case (_, "/mesh/purge"): Self.note(replicasAway: away, "purge again once they are back")
        default: Self.note(replicasAway: away, "the change holds there once they have caught up")
        }
    }

    static func note(replicasAway away: [String], _ effect: String = "what only they have is missing here") {
        guard !away.isEmpty else { return }
        Output.note("these replicas were not reached: \(Quoting.message(away.joined(separator: ", "))); \(effect)")
    }

    private static let maxReplicasBytes = 16_384

    /// Like `get`, for a POST of a value as JSON.
    package func post(_ path: String, _ value: some Encodable) throws(CommandFailure) -> [UInt8] {
        try get(path, method: "POST", json: Array(try encode(value).utf8))
    }

    /// Describes a non-2xx response for the user.
    package func explain(_ response: WebResponse) -> String {
        let errorMessage = ErrorBody.message(response.body).map(Quoting.message)
        switch response.status {
        case 401:
            let reason = errorMessage.map { ": \($0)" } ?? ""
            guard case .login(let federation)? = credential?.source else {
                return "\(node) does not know this token\(reason)"
            }
            return "\(node) rejected the token of the login at \(Quoting.cut(federation))\(reason); "
                + "run: meshnode login --force --node \(node)"
        case 403: return errorMessage ?? "this token's role is too low"
        default: return "\(node) answered \(response.status)" + (errorMessage.map { ": \($0)" } ?? "")
        }
    }
}

/// Blocking HTTP requests for commands. They wait on the main thread, which is not part of the concurrency pool.
package enum BlockingHTTP {
    /// Sends a request and waits for the response.
    package static func send(_ request: WebRequest) throws(WebError) -> WebResponse {
        let client = client(for: request.url)
        return try Blocking.run { () async throws(WebError) in try await client.send(request) }
    }

    /// The shared client for the URL's scheme and roots.
    package static func client(for url: String) -> WebClient {
        guard url.hasPrefix("https:") else { return plain }
        let roots = rootsFile(for: url)
        return secure.withLock { clients in
            let client = clients[roots] ?? WebClient(settings(proxies: secureProxies, rootsFile: roots))
            clients[roots] = client
            return client
        }
    }

    /// Like `send`, for a public service, which the system's roots vouch for whatever MESHNODE_CA says.
    package static func sendToPublicService(_ request: WebRequest) throws(WebError) -> WebResponse {
        let client = request.url.hasPrefix("https:") ? withSystemRoots : plain
        return try Blocking.run { () async throws(WebError) in try await client.send(request) }
    }

    private static let withSystemRoots = WebClient(settings(proxies: secureProxies, rootsFile: nil))

    /// The roots by which a server is trusted: MESHNODE_CA, or else those of a node of this machine. Nil for the system's.
    package static func rootsFile(for url: String) -> String? {
        let origin = url.split(separator: "/", omittingEmptySubsequences: false).prefix(3).joined(separator: "/")
        return Environment.value("MESHNODE_CA") ?? LocalNode.at(origin)?.address.rootsFile
    }

    /// By their roots. Each scheme has its own clients, because the proxy depends on the scheme and a client has only one proxy.
    private static let secure = Locked<[String?: WebClient]>([:])
    private static let secureProxies = ["HTTPS_PROXY", "https_proxy", "ALL_PROXY", "all_proxy"]
    /// HTTP_PROXY in capitals is not read: a CGI program's caller can set it (httpoxy).
    private static let plain = WebClient(settings(proxies: ["http_proxy", "ALL_PROXY", "all_proxy"], rootsFile: nil))

    /// Client settings with the conventional proxy environment variables.
    private static func settings(proxies: [String], rootsFile: String?) -> WebClientSettings {
        var settings = WebClientSettings()
        settings.userAgent = "meshnode/\(Version.text)"
        settings.caFile = rootsFile
        settings.proxy = proxies.lazy.compactMap { Environment.value($0) }.first
        let bypass = Environment.value("NO_PROXY") ?? Environment.value("no_proxy")
        // Loopback addresses bypass the proxy.
        settings.noProxy =
            bypass == "*"
            ? bypass : ((bypass.map { [$0] } ?? []) + ["localhost", "127.0.0.1", "::1"]).joined(separator: ",")
        return settings
    }
}
