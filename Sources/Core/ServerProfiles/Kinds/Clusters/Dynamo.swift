import Base
import Dialects
import Transport

/// The frontend of NVIDIA's Dynamo. Its `owned_by` is also that of other servers.
struct Dynamo: ServerProfile {
    let name: String? = "Dynamo"
    let loopbackSetting: String? = "--http-host 127.0.0.1"
    let checkedVersions: [CheckedVersion] = [.run("1.6.1")]
    let isCluster = true
    let requestRules = RequestRules(takesSalt: true)
    let probing: ProbeRules? = .ofWorkers

    /// To Dynamo, a request is queued until its first token.
    let gauges = LoadGauges(
        path: "/metrics", running: ["dynamo_frontend_inflight_requests"], waiting: ["dynamo_frontend_queued_requests"],
        tokens: ["dynamo_frontend_output_tokens_total"], runningIncludesWaiting: true, modelLabel: "model")

    static let listedOwner = "nvidia"
    private static let unknownField = "meshnode_probe"

    /// It names the fields that it does not know before it looks for the model. A version that would refuse a salt is left to `OtherServer`.
    static func takesSalt(_ server: any ServerClient) async throws(TransportError) -> Bool {
        let body =
            #"{"model":"meshnode-probe","messages":[{"role":"user","content":"x"}],"cache_salt":"x","\#(unknownField)":1}"#
        guard let response = try await server.sendUnlessClosed(ServerRequest("/v1/chat/completions", body: Array(body.utf8)))
        else { return false }
        let message = ErrorBody.messageForOwnRequest(status: response.status, body: response.body)
        return message.hasSuffix("Unsupported parameter(s): `\(unknownField)`")
    }

    func describe(_ cards: [ModelCard], _ poll: ServerPoll, in report: inout ServerReading) async throws(TransportError) {
        try await poll.readLoad(gauges, into: &report)
        // Its list of workers does not name their models.
        guard cards.count == 1, let instances = try await poll.server.json("/health")?["instances"]?.items else { return }
        let count = instances.count { $0["endpoint"]?.text == "generate" && $0["component"]?.text != "prefill" }
        report.serverCounts[cards[0].id] = count > 0 ? count : nil
    }
}
