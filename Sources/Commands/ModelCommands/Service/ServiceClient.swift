import Base
import Configuration
import Dialects
import NodeFolder
import OperatingSystem
import ServerProfiles
import Transport

/// Asks a service as the node will: with its proxy, roots and headers. It follows no redirect, so the key goes to one origin alone.
struct ServiceClient: Sendable {
    struct Reply {
        let url: String
        let response: WebResponse

        var status: Int { response.status }
        var refusesKey: Bool { status == 401 || status == 403 }
        var buffered: BufferedHTTPResponse { BufferedHTTPResponse(status: status, body: response.body) }
    }

    /// The way of profiles to one base URL.
    private struct Server: ServerClient, Sendable {
        let client: ServiceClient
        let paths: ServerPaths

        /// A route that only some kinds have may fail in any way at the others.
        func send(_ request: ServerRequest) async throws(TransportError) -> BufferedHTTPResponse {
            let response = try? await client.web.send(
                client.request(paths.target(request.path), body: request.body, withKey: request.sendsKey))
            return BufferedHTTPResponse(status: response?.status ?? 404, body: response?.body ?? [])
        }

        func log(_ message: String) {}
    }

    private static let timeoutSeconds = 20.0
    private static let maxQuotedScalars = 300

    let access: ServiceAccess
    private let web: WebClient

    init(_ access: ServiceAccess, proxy: HTTPProxy?) {
        var settings = WebClientSettings()
        settings.caFile = access.rootsFile
        settings.nodeProxy = proxy
        self.access = access
        web = WebClient(settings)
    }

    /// - Throws: without a response, and for a 429, after which further questions would mislead.
    func ask(_ url: String, body: WireValue? = nil, withKey: Bool = true) throws(CommandFailure) -> Reply {
        let request = request(url, body: body?.json, withKey: withKey)
        let reply: Reply
        do throws(WebError) {
            reply = Reply(url: url, response: try Blocking.run { () async throws(WebError) in try await web.send(request) })
        } catch {
            throw CommandFailure(exitCode: 1, message: "cannot reach \(url): \(quote(error.message)); \(advice(on: error))")
        }
        if reply.status == 429, withKey { throw failure(reply) }
        return reply
    }

    func survey(_ baseURL: String, list: Reply) -> ServerSurvey? {
        let isExact = !baseURL.hasSuffix("/v1")
        let server = Server(
            client: self, paths: ServerPaths(base: isExact ? baseURL : baseURL.withoutRoute, isExact: isExact))
        let response = list.buffered
        return Blocking.run { try? await ServerSurvey.of(server, list: response) }
    }

    /// - Parameter otherwise: what to do if the status does not show it.
    func failure(_ reply: Reply, otherwise: String = "check the address") -> CommandFailure {
        let advice: String
        switch reply.status {
        case 300..<400:
            let target = quote(String((reply.response.field("location") ?? "").prefix { $0 != "?" }))
            advice = "it redirects to \(target), and a node follows no redirect: if that is the service, add that address"
        case 401, 403:
            advice =
                access.key == nil
                ? "it requires a key: give --key-file FILE"
                : "it refuses the key: check --key-file, and whether it needs --key-header or --header"
        case 429, 502...504: advice = "try again later"
        default: advice = otherwise
        }
        let words = ErrorBody.messageForOwnRequest(status: reply.status, body: reply.response.body, otherwise: "")
        return CommandFailure(
            exitCode: 1,
            message: "\(reply.url) answered \(reply.status)\(words.isEmpty ? "" : " (\(quote(words)))"); \(advice)")
    }

    private func request(_ url: String, body: [UInt8]?, withKey: Bool) -> WebRequest {
        var fields = access.fields(withKey: withKey)
        if body != nil { fields.append((name: "Content-Type", value: "application/json")) }
        return WebRequest(
            method: body == nil ? "GET" : "POST", url: access.query?.appended(to: url) ?? url, fields: fields, body: body,
            timeoutSeconds: Self.timeoutSeconds)
    }

    private func quote(_ text: String) -> String {
        let withoutKey = Array(text.utf8).hiding(key: access.key ?? "")
        let hidden = access.query?.hidingValues(in: withoutKey) ?? withoutKey
        return Quoting.cut(String(decoding: hidden, as: UTF8.self), scalars: Self.maxQuotedScalars)
    }

    private func advice(on error: WebError) -> String {
        if error.code == .tls { return "name a private root with --ca FILE, or write http:// if it has no TLS" }
        guard web.settings.nodeProxy == nil,
            let variable = ProxyConfiguration.variables.first(where: { Environment.value($0) != nil })
        else {
            return "check the address and the network"
        }
        return
            "check the address. A node does not read \(variable): if it needs that proxy, set proxy in its file (see \(ManualPage.network))"
    }
}
