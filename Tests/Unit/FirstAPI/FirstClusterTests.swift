import Base
import Globus
import Gossip
import Selection
import Testing

@testable import FirstAPI

/// The expected bodies were captured from a FIRST gateway.
@Suite struct FirstClusterTests {
    private static let llama = "meta-llama/Meta-Llama-3.1-8B-Instruct"

    private static func model(
        _ id: String = llama, _ state: ModelState = .running, framework: String = "vllm", reason: String? = nil,
        etaSeconds: Double? = nil, usableCapabilities: Capabilities = [.chat, .completions, .embeddings]
    ) -> FirstModel {
        FirstModel(
            id: id, framework: framework, state: state, reason: reason, etaSeconds: etaSeconds,
            usableCapabilities: usableCapabilities)
    }

    private func expectSameJSON(_ ours: String, _ theirs: String) throws {
        #expect(try WireJSON.parse(ours) == WireJSON.parse(theirs))
    }

    @Test func status() throws {
        try expectSameJSON(
            [FirstCluster(name: "dapi", models: []), FirstCluster(name: "sophia", models: [], isUp: false)].status,
            #"{"dapi": true, "sophia": false}"#)
        #expect([FirstCluster]().status == "{}")
    }

    @Test func endpoints() throws {
        try expectSameJSON(
            [FirstCluster(name: "sophia", models: [Self.model()])].endpoints,
            #"""
            {"clusters":{"sophia":{"base_url":"/resource_server/sophia","frameworks":{"vllm":{
               "models":["meta-llama/Meta-Llama-3.1-8B-Instruct"],
               "endpoints":["/v1/chat/completions","/v1/completions","/v1/embeddings","/v1/responses","/v1/messages"]}}}}}
            """#)
    }

    @Test func endpointsAreThoseThatTheModelsHave() throws {
        let models = [
            Self.model("e", framework: "api", usableCapabilities: .embeddings), Self.model("c", usableCapabilities: .chat),
        ]
        let frameworks = try WireJSON.parse([FirstCluster(name: "s", models: models)].endpoints)["clusters"]?["s"]?[
            "frameworks"]
        #expect(frameworks?["api"]?["endpoints"]?.items?.map(\.text) == ["/v1/embeddings"])
        #expect(frameworks?["vllm"]?["models"]?.items?.map(\.text) == ["c"])
    }

    /// FIRST returns an empty `cluster_status` here; ours has counts.
    @Test func jobsOfAClusterUnderMaintenance() throws {
        try expectSameJSON(
            FirstCluster(name: "sophia", models: [Self.model(Self.llama, .maintenance)], isUp: false).jobs(nowSeconds: 0),
            #"""
            {"running": [], "queued": [], "stopped": [{"Models": "meta-llama/Meta-Llama-3.1-8B-Instruct", "Framework": "vllm",
              "Cluster": "sophia"}], "others": [], "private_batch_running": [], "private_batch_queued": [],
              "cluster_status": {"free_nodes": -1, "total_models": 1, "live_models": 0, "stopped_models": 1}}
            """#)
    }

    @Test(arguments: ModelState.allCases)
    func everyStateIsListedInOneGroup(_ state: ModelState) throws {
        let cluster = FirstCluster(
            name: "sophia", models: [Self.model(Self.llama, state, reason: "because", etaSeconds: 61)])
        let jobs = try WireJSON.parse(cluster.jobs(nowSeconds: 1_800_000_000))
        let found = ["running", "queued", "stopped", "others"].filter { jobs[$0]?.items?.isEmpty == false }
        let expected: [ModelState: String] = [
            .running: "running", .starting: "running", .queued: "queued", .stopped: "stopped", .maintenance: "stopped",
        ]
        let group = expected[state] ?? "others"
        #expect(found == [group])
        let job = try #require(jobs[group]?.items?.first)
        #expect(job["Model Status"]?.text == (group == "stopped" ? nil : state.rawValue))
        #expect(job["Job Comments"]?.text == "because")
        #expect(job["Estimated Start Time"]?.text == (state == .queued ? "2027-01-15T08:01:01Z" : nil))
    }

    @Test func modelDetails() throws {
        var visionModel = Self.model("b")
        visionModel.contextTokens = 8192
        visionModel.usableCapabilities.insert(.tools)
        visionModel.knownCapabilities = [.chat, .images, .reasoning]
        let cluster = FirstCluster(name: "sophia", models: [Self.model("a", usableCapabilities: .embeddings), visionModel])
        #expect(try WireJSON.parse(cluster.details(of: nil)).items?.map { $0["id"]?.text } == ["a", "b"])
        try expectSameJSON(
            cluster.details(of: "b"),
            #"""
            [{"id":"b","object":"model","cluster":"sophia","framework":"vllm","display_name":"b","capabilities":{
              "schema_version":1,"streaming":true,
              "api_protocols":["chat_completions","responses","messages","completions","embeddings"],
              "context_window_tokens":8192,"input_modalities":["text","image"],"tool_calling":{"supported":true},
              "reasoning":{"supported":true,"separate_output":true}}}]
            """#)
    }

    @Test(arguments: [
        ("vLLM", "openai", "vllm"), ("llama.cpp", "openai", "api"), (nil, "openai", "api"), (nil, "first", "vllm"),
        (nil, "globusCompute", "vllm"), ("SGLang", "globusCompute", "api"),
    ])
    func frameworks(_ engine: String?, _ backend: String, _ expected: String) {
        let variant = Variant(id: "m", state: .running, backend: backend, engine: Fact(engine, .observed))
        #expect(FirstModel.framework(of: variant) == expected)
    }
}
