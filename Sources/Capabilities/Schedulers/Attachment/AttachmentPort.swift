import API
import Base
import OperatingSystem
import Routing
import Storage
import Transport

/// Serves jobs on the mesh port: their reports, and the connections on which this node then sends requests.
struct AttachmentPort: HTTPHandler {
    let models: @Sendable () -> [JobModel]
    let issuer: @Sendable () -> String
    let replication: JobReplication?
    let audit: AuditLog
    let log: Logger

    func refused(_ error: TransportError, from address: SocketAddress?) {}

    func handle(_ exchange: HTTPExchange) async {
        let token = exchange.text(.authorization).map { Attachment.digest(String($0.dropFirst("Bearer ".count))) }
        let found = models().lazy.compactMap { model in token.flatMap(model.name(ofToken:)).map { (model, $0) } }.first
        guard var (model, name) = found, let key = exchange.text(named: "meshnode-job-key"), key.utf8.count >= 32 else {
            return await refuse(exchange, .unknown, job: nil)
        }
        let (refusal, isNewKey) = model.admit(name, keyDigest: Attachment.digest(key))
        if let refusal { return await refuse(exchange, refusal, job: name) }
        // Once the job counts as attached, its token alone must attach at no replica.
        if isNewKey, let replication { await Task.detached { await replication.exchange() }.value }
        let replicas = model.state.withLock { $0.replicas.contactsJSON }
        if let server = exchange.text(named: "meshnode-server") {
            guard let tenant = models().first(where: { $0.admitServer(server, from: name) }) else {
                return await refuse(exchange, .released, job: server)
            }
            model = tenant
            name = server
        }
        switch (exchange.request.head.method, exchange.path) {
        case (.post, "/meshnode/v1/attach/report"): await takeReport(exchange, of: name, model, replicas: replicas)
        case (.post, "/meshnode/v1/attach/connection"):
            guard let connections = model.connections(of: name) else {
                return await fail(exchange, 503, "not_attached", "report the server first")
            }
            if let socket = try? await exchange.reverseRoles() { connections.add(socket) }
        default: await fail(exchange, 404, "unknown_route", "only the routes of jobs are available with a job's token")
        }
    }

    private func takeReport(_ exchange: HTTPExchange, of name: String, _ model: JobModel, replicas: String) async {
        guard let range = try? await exchange.readBody(limit: AttachmentReport.maxBytes),
            let report = JSONCoding.decode(AttachmentReport.self, exchange.headBytes[range]), report.isValid
        else { return await fail(exchange, 400, "bad_body", "invalid report") }
        // The planner must hear that a job ends before it misses the job's servers. Otherwise they seem to have exited by themselves.
        let stop = model.take(report, from: name)
        let orders = report.inventory.flatMap { model.take($0, from: name) }
        let body = JSONWriter.object {
            $0.field("stop", stop)
            $0.field("issuer", issuer())
            $0.key("replicas")
            $0.value(json: replicas)
            guard let orders, let json = JSONCoding.encode(orders) else { return }
            $0.key("servers")
            $0.value(json: String(decoding: json, as: UTF8.self))
        }
        await exchange.respond(status: 200, contentType: "application/json", body: body)
    }

    private func refuse(_ exchange: HTTPExchange, _ refusal: JobModel.Refusal, job: String?) async {
        let (status, code, message) =
            switch refusal {
            case .unknown: (401, "invalid_job_token", "the job's token is unknown or has expired")
            case .released: (401, "invalid_job_token", "the job is no longer needed")
            case .notRunning: (403, "job_not_running", "the scheduler does not report the job as running")
            case .otherKey: (409, "job_token_in_use", "the job's token is already in use by another process")
            case .undecided: (503, "scheduler_not_asked", "the scheduler has not confirmed the job yet")
            }
        if refusal == .unknown || refusal == .otherKey {
            let host = exchange.stream.remoteAddress?.host ?? "unknown"
            audit.record(.refusal, actor: host, subject: "job \(job ?? "unknown")", detail: message)
            log.warnThrottled(
                "attach \(host) \(code)", "a server may not attach: \(message); from=\(host) job=\(job ?? "unknown")")
        }
        await fail(exchange, status, code, message)
    }

    private func fail(_ exchange: HTTPExchange, _ status: Int, _ code: String, _ message: String) async {
        exchange.closesAfter = true
        let refusal = EnrolmentResponse.refusal(status, code, message)
        await exchange.respond(status: status, contentType: "application/json", body: refusal.body)
    }
}
