import Base
import Dialects
import Gossip
import Selection
import Transport

/// The location of a site's models behind a FIRST gateway (argonne-lcf/FIRST).
public struct FirstGateway: Sendable, Equatable {
    public enum Version: Sendable, Equatable {
        /// Requests go to `{path}/{cluster}/{framework}/v1/…`; states come from `{path}/{cluster}/jobs` and `{path}/list-endpoints`.
        case one(Cluster)
        /// Requests go to `{path}/federated/v1/…`, or to those of a deployment. Only their errors show that a model does not run.
        case two(deployment: String?)
    }

    public struct Cluster: Sendable, Equatable {
        public var name: String
        /// A label in the gateway's catalog, such as `vllm`; not a protocol.
        public var framework: String
        /// The walltime limit of a job, in seconds. The gateway reports only elapsed time, never this limit.
        public var walltimeSeconds: Double?

        public init(name: String, framework: String, walltimeSeconds: Double? = nil) {
            self.name = name
            self.framework = framework
            self.walltimeSeconds = walltimeSeconds
        }
    }

    /// The path of the gateway's URL without a trailing slash, such as `/resource_server`.
    public var path: String
    public var version: Version

    public init(path: String, version: Version) {
        self.path = path
        self.version = version
    }

    /// The path prefix before `/v1/…`.
    public var basePath: String {
        switch version {
        case .one(let cluster): "\(path)/\(cluster.name)/\(cluster.framework)"
        case .two(let deployment?): "\(path)/deployments/\(deployment.replacing("/", with: "~"))"
        case .two(nil): "\(path)/federated"
        }
    }
}

extension FirstGateway: GatewayProfile {
    package var name: String { "FIRST gateway" }
    package var checkedVersions: [CheckedVersion] { [.read("1"), .read("2")] }

    package var accountCheckPath: String {
        if case .one(let cluster) = version { "\(path)/\(cluster.name)/jobs" } else { basePath + "/v1/models" }
    }

    package func poll(_ wanted: Set<String>, readsList: Bool, at gateway: any ServerClient) async -> ServerReading {
        guard case .one(let cluster) = version else { return await pollList(wanted, at: gateway) }
        return await FirstClusterPoll(
            server: gateway, basePath: path, cluster: cluster, wanted: wanted, readsList: readsList
        ).run()
    }

    /// The list of version 2 has no states, so a listed model counts as running until a request finds its `absence`.
    private func pollList(_ wanted: Set<String>, at gateway: any ServerClient) async -> ServerReading {
        let list: BufferedHTTPResponse
        do throws(TransportError) { list = try await gateway.get(basePath + "/v1/models") } catch {
            if error.isRefusal { gateway.log("the FIRST gateway cannot be reached: \(error.message)") }
            return ServerReading(unlistedState: .offline, error: error)
        }
        if let report = gateway.reading(ofCertificateRefusal: list) ?? ServerReading(rateLimitedBy: list) { return report }
        guard let cards = list.json?["data"]?.items else {
            let message = ErrorBody.messageForOwnRequest(status: list.status, body: list.body).prefix(300)
            gateway.log("the FIRST gateway did not list its models: \(list.status) \(message)")
            return ServerReading(unlistedState: list.status == 503 ? .maintenance : .failed)
        }
        var report = ServerReading(unlistedState: .failed, reason: "its FIRST gateway does not list it")
        report.listed = cards.compactMap { $0["id"]?.text }.map { ListedModel(id: $0) }
        for model in wanted {
            report.models[model] = cards.first { $0["id"]?.text == model }.map(observation)
            if report.models[model] == nil {
                gateway.log("the FIRST gateway does not list \(model) for this site's account")
            }
        }
        return report
    }

    private func observation(of card: WireValue) -> Observation {
        var observation = Observation(state: .running)
        observation.contextTokens = card["max_tokens"]?.positiveInteger
        observation.abilities.record(.completions, false)
        guard let protocols = card["capabilities"]?["api_protocols"]?.items?.compactMap(\.text) else { return observation }
        observation.abilities.record(.chat, protocols.contains("chat_completions"))
        if protocols.contains("embeddings") { observation.abilities.record(.embeddings, true) }
        return observation
    }

    /// Version 2 has one error for a start and for maintenance. Notices also come with a start at another of its clusters.
    package func absence(in error: ErrorBody) -> ModelAbsence? {
        guard error.status == 503, let info = error.info,
            info["startup_eta_sec"] != nil
        else { return nil }
        func seconds(_ name: String) -> Double? { info[name]?.scalarText.flatMap { Double($0) }.map(Bounds.seconds) }
        let start = ModelAbsence(
            state: .starting, reason: "its FIRST gateway has no replica ready", etaSeconds: seconds("startup_eta_sec"),
            typicalSeconds: seconds("typical_startup_sec"))
        let notices = (info["maintenance_notices"]?.pairs ?? []).map { "\($0.name): \($0.value.text ?? "no notice")" }
        let isStarting =
            start.etaSeconds != nil || start.typicalSeconds != nil || error.message.satisfies { $0.contains(" is starting") }
        guard !isStarting, !notices.isEmpty else { return start }
        return ModelAbsence(
            state: .maintenance,
            reason: "its FIRST gateway reports maintenance at \(notices.joined(separator: "; ").prefix(300))")
    }

    package func meaning(of error: ErrorBody) -> GatewayError {
        if let upstream = UpstreamRefusal(in: error.message) ?? UpstreamRefusal(relayedIn: error) {
            return .relayed(status: upstream.status, body: upstream.body)
        }
        switch error.status {
        case 401, 403: return .accountRefused
        case 404, 405, 410, 501: return .misconfigured
        case 400 where error.code == "unsupported_framework" || error.code == "resource_spec_invalid": return .misconfigured
        case 408: return .timedOut
        case 429: return .rateLimited
        case 503: return .unavailable
        case 413: return .overAccountLimit
        case 400..<500 where error.info?["reject_reason"]?.isText == true: return .overAccountLimit
        case 400..<500: return .badRequest
        default: return .broken
        }
    }
}
