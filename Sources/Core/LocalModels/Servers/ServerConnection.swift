import ServerProfiles
import Transport

/// Sends a node's own requests to one of its servers, from one worker. A gateway's requests have whole paths.
package struct ServerConnection: ServerClient {
    package let server: InferenceServer
    private let worker: WorkerContext
    private let timeout: UInt64

    /// - Parameter timeout: for each request, in nanoseconds.
    package init(to server: InferenceServer, on worker: WorkerContext, timeout: UInt64) {
        self.server = server
        self.worker = worker
        self.timeout = timeout
    }

    /// In monotonic nanoseconds.
    package var now: UInt64 { worker.loop.now }

    package func log(_ message: String) { server.report(message) }

    /// Sends a request once the credential is ready, and retries once with a new key after a 401.
    package func send(_ request: ServerRequest) async throws(TransportError) -> BufferedHTTPResponse {
        guard request.sendsKey, let credential = server.credential else {
            return try await send(request, authorization: nil)
        }
        await credential.prepare()
        let authorization = credential.authorization
        let response = try await send(request, authorization: authorization)
        guard response.status == 401, await credential.renew(refused: authorization) else { return response }
        return try await send(request, authorization: credential.authorization)
    }

    private func send(_ request: ServerRequest, authorization: String?) async throws(TransportError) -> BufferedHTTPResponse
    {
        var fields: [(StaticString, String)] = [("Accept", server.isGateway ? "application/json" : "*/*")]
        if request.body != nil { fields.append(("Content-Type", request.contentType)) }
        if let authorization, server.headers == nil { fields.append(("Authorization", authorization)) }
        var response = try await worker.pool.request(
            server.upstream, method: request.body == nil ? "GET" : "POST",
            target: server.isGateway ? request.path : server.paths.target(request.path), fields: fields,
            body: request.body ?? [],
            limit: request.maxResponseBytes, deadline: now &+ min(request.timeout ?? timeout, timeout),
            writeFields: { server.headers?.write(to: $0, authorization: authorization) })
        // Errors reach other sites as the reason for a model's state.
        if response.status != 200, server.hasSecrets { response.body = server.hidingSecrets(in: response.body) }
        return response
    }
}
