import Base
import CLinux
import Dialects
import Gossip
import Transport

/// One poll of the models of a cluster behind a FIRST gateway of version 1.
struct FirstClusterPoll {
    let server: any ServerClient
    /// The path of the gateway's URL.
    let basePath: String
    let cluster: FirstGateway.Cluster
    /// The gateway's names of the models to report on.
    let wanted: Set<String>
    var readsList = false

    func run() async -> ServerReading {
        do throws(TransportError) {
            // Check this first: it is the only route that reports a cluster's maintenance without a token.
            var request = ServerRequest(basePath + "/status")
            request.sendsKey = false
            let status = try await server.send(request)
            if let report = server.reading(ofCertificateRefusal: status) { return report }
            if status.status == 503 { return ServerReading(unlistedState: .maintenance) }
            if status.status == 200, (try? WireJSON.parse(status.body))?[cluster.name]?.truth == false {
                return ServerReading(unlistedState: .maintenance)
            }
            return try await states()
        } catch {
            return ServerReading(unlistedState: .offline, error: error)
        }
    }

    private func states() async throws(TransportError) -> ServerReading {
        let response = try await server.get(basePath + "/\(cluster.name)/jobs")
        if let report = ServerReading(rateLimitedBy: response) { return report }
        if let state = state(impliedBy: response, of: "the jobs of \(cluster.name)") {
            return ServerReading(unlistedState: state)
        }
        let jobs =
            response.status == 200
            ? FirstJobs(
                response.body, framework: cluster.framework, walltimeSeconds: cluster.walltimeSeconds,
                nowSeconds: Double(mesh_realtime_ns()) / 1e9) : nil
        // Without the job list a model's state is unknown; being listed implies nothing.
        var report = ServerReading(unlistedState: jobs == nil ? .unknown : .failed)
        report.models = jobs?.models ?? [:]
        let missing = wanted.subtracting(report.models.keys)
        if jobs == nil {
            server.log("the FIRST gateway did not report the jobs of \(cluster.name): \(Self.describe(response))")
        }
        let withoutJob = jobs == nil ? [] : missing
        if readsList || !withoutJob.isEmpty { try await addListed(withoutJob, &report) }
        return report
    }

    /// A model in no job is stopped if the gateway lists it, because clusters report only running and queued jobs.
    private func addListed(_ missing: Set<String>, _ report: inout ServerReading) async throws(TransportError) {
        let response = try await server.get(basePath + "/list-endpoints")
        report.rateLimitSeconds = ServerReading(rateLimitedBy: response)?.rateLimitSeconds
        if let state = state(impliedBy: response, of: "the list of models") {
            report.unlistedState = state
            return
        }
        guard response.status == 200,
            let listing = FirstListing(response.body, cluster: cluster.name, framework: cluster.framework)
        else {
            report.unlistedState = .unknown
            return server.log("the FIRST gateway did not report its models: \(Self.describe(response))")
        }
        report.listed = (listing.models ?? []).sorted().map { ListedModel(id: $0) }
        for model in missing {
            if listing.models?.contains(model) == true {
                report.models[model] = Observation(state: .stopped)
            } else {
                server.log(
                    "the FIRST gateway does not list \(model) at \(cluster.name)/\(cluster.framework) for this site's account"
                )
            }
        }
    }

    /// The state that an error response implies for all models there; nil if it implies none.
    private func state(impliedBy response: BufferedHTTPResponse, of what: String) -> ModelState? {
        switch response.status {
        case 503: return .maintenance
        case 401, 403:
            server.log("the FIRST gateway refuses this site's account \(what): \(Self.describe(response))")
            return .failed
        case 404:
            server.log("the FIRST gateway has no \(what): \(Self.describe(response))")
            return .failed
        default: return nil
        }
    }

    /// The status and error message of a response, for the log.
    private static func describe(_ response: BufferedHTTPResponse) -> String {
        let message = ErrorBody.messageForOwnRequest(status: response.status, body: response.body)
        return "\(response.status) \(message.prefix(300))"
    }
}
