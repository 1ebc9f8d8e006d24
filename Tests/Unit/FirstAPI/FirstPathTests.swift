import APITypes
import LocalModels
import Testing

@testable import FirstAPI

@Suite struct FirstPathTests {
    static let sophia = FirstPlace(cluster: "sophia", framework: "vllm")

    static let known: [(String, FirstPath)] = [
        ("health", .health), ("health/", .health), ("status", .status), ("whoami", .whoami), ("list-endpoints", .endpoints),
        ("sophia/jobs", .jobs(cluster: "sophia")), ("sophia/jobs/", .jobs(cluster: "sophia")),
        ("metis/models", .models(cluster: "metis")),
        ("sophia/vllm/v1/chat/completions", .inference(.chat, sophia)),
        ("sophia/vllm/v1/chat/completions/", .inference(.chat, sophia)),
        ("sophia/vllm/v1/completions", .inference(.completions, sophia)),
        ("sophia/vllm/v1/embeddings", .inference(.embeddings, sophia)),
        ("sophia/vllm/v1/responses", .inference(.responses, sophia)),
        ("sophia/vllm/v1/messages", .inference(.messages, sophia)),
        ("sophia/vllm/v1/messages/count_tokens", .inference(.countTokens, sophia)),
        ("sophia/vllm/v1/moderations", .unsupported("moderations", sophia)),
        ("sophia/vllm/v1/batches", .newBatch(sophia)),
        ("v1/chat/completions", .inference(.chat, nil)), ("v1/models", .allModels),
        ("v1/batches", .batches), ("v1/batches/7", .batch("7")), ("v1/batches/7/result", .batchResult("7")),
        ("v1/batches/7/cancel", .cancelBatch("7")),
    ]

    @Test(arguments: known)
    func parsesKnownPaths(_ path: String, _ expected: FirstPath) {
        #expect(FirstPath("/resource_server/" + path) == expected)
    }

    @Test(arguments: [
        "", "/", "health//", "//health", "sophia", "sophia/", "sophia//jobs", "sophia/nothing", "sophia/vllm/v1",
        "sophia/vllm/v1/",
        "sophia/vllm/v2/chat/completions", "v1/moderations", "v1/batches/7/other", "sophia/sam3service/process", "HEALTH",
    ])
    func rejectsUnknownPaths(_ path: String) { #expect(FirstPath("/resource_server/" + path) == nil) }

    @Test func onlyHealthAndStatusArePublic() {
        #expect(Self.known.filter(\.1.isPublic).map(\.0) == ["health", "health/", "status"])
    }
}

@Suite struct FederatedPathTests {
    @Test func aSlugHasTildesForSlashes() {
        let path = FederatedPath("/deployments/sophia~openai%7Egpt-oss/v1/tasks/")
        #expect(path?.deployment == "sophia/openai/gpt-oss")
        #expect(path?.route == .tasks)
    }

    @Test(arguments: [
        "/federated/v1", "/federated/v1/completions", "/deployments//v1/models", "/deployments/v1/models",
        "/deployments/%zz/v1/models", "/deployments/a/b/v1/models", "/federated/v1/models//",
    ])
    func rejectsOtherPaths(_ path: String) { #expect(FederatedPath(path) == nil) }
}
