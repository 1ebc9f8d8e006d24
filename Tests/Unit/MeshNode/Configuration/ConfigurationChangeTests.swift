import NodeFolder
import Testing

@testable import Configuration
@testable import MeshNode

private func configuration(_ changes: [String: String] = [:]) throws(ConfigurationErrors) -> NodeConfiguration {
    var fields = [
        "listen": #"{ api: "127.0.0.1:8101", mesh: "127.0.0.1:8201" }"#, "stateDirectory": #""state""#,
        "globusCompute": #"{ clientId: "facd7ccc-c5f4-42aa-916b-a0e270e2c2a9", secretFile: "secret" }"#,
        "models": "[\(model("a")), \(globus("g"))]",
    ]
    for (name, value) in changes { fields[name] = value }
    let text =
        #"{ federation: "demo", site: "argonne", node: "a1", trust: { caFile: "ca.pem", certificateFile: "node.pem", "#
        + #"keyFile: "node.key" }, "#
        + fields.sorted { $0.key < $1.key }.map { "\($0.key): \($0.value)" }.joined(separator: ", ")
        + " }"
    return try Decoding.decode(
        Array(text.utf8), file: "node.json5", directory: "/", validatingFiles: false, NodeConfiguration.decode)
}

private func model(_ id: String, port: Int = 8000, _ more: String = "") -> String {
    #"{ id: "\#(id)", backend: { kind: "openai", url: "http://127.0.0.1:\#(port)/v1" }\#(more) }"#
}

private func globus(_ id: String, port: Int = 8000, _ more: String = "") -> String {
    #"{ id: "\#(id)", backend: { kind: "globusCompute", endpoint: "facd7ccc-c5f4-42aa-916b-a0e270e2c2a9", "#
        + #"server: { url: "http://127.0.0.1:\#(port)/v1" } }\#(more) }"#
}

@Suite struct ConfigurationChangeTests {
    @Test(
        "each setting is applied or reported as needing a restart",
        arguments: [
            ("log", #"{ level: "debug" }"#, ["log.level"], []),
            ("limits", "{ connections: 5, queueRequests: 3 }", ["limits.connections"], ["limits.queueRequests"]),
            ("listen", #"{ api: "127.0.0.1:8102", mesh: "127.0.0.1:8201" }"#, [], ["listen.api"]),
            ("quotas", #"[{ name: "all", requestsPerMinute: 3 }]"#, ["quotas"], []),
            ("clusters", #"{ sophia: "argonne" }"#, ["clusters.sophia"], []),
            ("cors", #"{ origins: ["https://chat.example.org"] }"#, ["cors.origins"], []),
            ("seeds", #"["127.0.0.1:9000"]"#, [], ["seeds"]),
            ("models", "[\(model("a")), \(model("b")), \(globus("g"))]", ["model b"], []),
            ("models", "[\(globus("g"))]", ["model a"], []),
            ("models", "[\(model("a", port: 1)), \(globus("g"))]", ["model a"], []),
            // A Globus model's access can change at run time, but its backend cannot.
            ("models", "[\(model("a")), \(globus("g", port: 8000, #", policy: "local""#))]", ["model g"], []),
            ("models", "[\(model("a")), \(globus("g", port: 1))]", [], ["model g"]),
            // An access change applies at once, even if other changes need a restart.
            ("models", "[\(model("a")), \(globus("g", port: 1, #", policy: "local""#))]", ["model g"], ["model g"]),
            ("models", "[\(model("a")), \(globus("g")), \(globus("h"))]", [], ["model h"]),
            ("models", "[\(model("a"))]", [], ["model g"]),
        ] as [(String, String, [String], [String])])
    func change(_ field: String, _ value: String, _ applied: [String], _ waiting: [String]) throws {
        let change = ConfigurationChange(from: try configuration(), to: try configuration([field: value]))
        #expect(change.applied == applied)
        #expect(change.waiting == waiting)
    }

    @Test func anUnchangedFileChangesNothing() throws {
        let change = ConfigurationChange(from: try configuration(), to: try configuration())
        #expect(change.applied.isEmpty && change.waiting.isEmpty)
    }

    @Test func aPendingChangeIsReportedUntilTheRestart() throws {
        let new = try configuration(["stateDirectory": #""elsewhere""#])
        let first = ConfigurationChange(from: try configuration(), to: new)
        #expect(ConfigurationChange(from: first.next, to: new).waiting == ["stateDirectory"])
    }
}
