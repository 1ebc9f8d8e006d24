import BackendsSettings
import LocalModels
import Testing

@testable import Backends
@testable import Configuration

private func decode(_ admission: String) throws(ConfigurationErrors) -> NodeConfiguration {
    let text = """
        { federation: "demo", site: "argonne", node: "a1", listen: { api: "127.0.0.1:8101", mesh: "127.0.0.1:8201" },
          trust: { caFile: "ca.pem", certificateFile: "node.pem", keyFile: "node.key" }, stateDirectory: "state",
          limits: { queueRequests: 9, queueSeconds: 3 },
          models: [{ id: "m", backend: { kind: "openai", url: "http://h/v1" }, admission: { \(admission) } }] }
        """
    return try Decoding.decode(
        Array(text.utf8), file: "node.json5", directory: "/", validatingFiles: false
    ) { NodeConfiguration.decode($0, with: [BackendSettings()]) }
}

private func settings(_ admission: String, measures: Bool = false) throws -> Gate.Settings {
    let node = try decode(admission)
    return Gate.Settings(try #require(node.models.first).admission, node.limits, measures: measures)
}

@Suite struct AdmissionConfigurationTests {
    @Test(
        "rendered settings decode to the same value",
        arguments: [
            "", "queueRequests: 0, queueSeconds: 0.5", "batchShare: 0.25, feedback: true, mostSlots: 64", "feedback: false",
        ])
    func roundTrip(_ fields: String) throws {
        let node = try decode(fields)
        let again = try Decoding.decode(
            Array(node.render().utf8), file: "node.json5", directory: "/", validatingFiles: false
        ) { NodeConfiguration.decode($0, with: [BackendSettings()]) }
        #expect(again == node)
        #expect(node.render().contains("admission:") == !fields.isEmpty)
    }

    @Test(
        "out-of-range values and unknown keys are rejected",
        arguments: [
            "queueRequests: -1", "queueRequests: 100001", "queueSeconds: -1", "queueSeconds: 3601", "batchShare: 1",
            "batchShare: -0.1", "feedback: 'yes'", "mostSlots: 0", "mostSlots: 1e9", "queue: 3",
        ])
    func refused(_ fields: String) {
        #expect(throws: ConfigurationErrors.self) { try decode(fields) }
    }

    @Test("omitted settings fall back to the node's limits") func defaults() throws {
        let common = try settings("")
        #expect(common.queueLimit == 9 && common.queueNanoseconds == 3_000_000_000 && common.batchShare == 0.125)
        let overridden = try settings("queueRequests: 2, queueSeconds: 0.5, batchShare: 0.5, mostSlots: 7")
        #expect(
            overridden.queueLimit == 2 && overridden.queueNanoseconds == 500_000_000 && overridden.batchShare == 0.5
                && overridden.mostSlots == 7)
    }

    @Test(arguments: [("", true), ("feedback: false", false), ("queueRequests: 0", false), ("queueSeconds: 0", false)])
    func aSiteThatWantsNoQueueOrMeasurementIsNotPaced(fields: String, paces: Bool) throws {
        #expect(try settings(fields, measures: true).paces == paces)
    }

    @Test(arguments: [(1 << 20, 256), (512 << 20, 16_384), (1 << 40, 100_000)])
    func memoryBoundsAQueueWithoutAWrittenLimit(bytes: Int, requests: Int) {
        let settings = Gate.Settings(.initial, LimitConfiguration(heldBodiesBytes: bytes))
        #expect(settings.queueLimit == requests && settings.queueNanoseconds == nil)
    }

    @Test("feedback is used for unknown slot counts unless configured") func feedback() throws {
        #expect(try settings("").feedback == .off)
        #expect(try settings("", measures: true).feedback == .whereUnknown)
        #expect(try settings("feedback: false", measures: true).feedback == .off)
        #expect(try settings("feedback: true").feedback == .on)
    }
}
