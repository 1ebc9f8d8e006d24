import NodeFolder
import Testing

@testable import Configuration
@testable import MeshNode

@Suite struct FieldSurveyTests {
    private static let node = FieldSurvey.fields(NodeConfiguration.decode)

    private func field(_ path: String) -> FieldSurvey.Field? { Self.node.fields.first { $0.path == path } }

    @Test("describes the allowed values of every field")
    func everyFieldIsDescribed() {
        #expect(Self.node.unexplained == [])
        #expect(Set(Self.node.fields.map(\.path)).count == Self.node.fields.count)
    }

    @Test("defaults, bounds and required fields")
    func fields() {
        #expect(
            field("limits.connections")
                == .init(
                    path: "limits.connections", allowed: "an integer from 1 to 1000000", fallback: "30000", isRequired: false
                ))
        #expect(field("stateDirectory")?.isRequired == true)
        #expect(field("tls")?.isRequired == false)
        #expect(field("tls.issuer.keyFile")?.isRequired == true)
        #expect(field("models[].backend.tokenCommand")?.isRequired == false)
        #expect(field("seeds")?.allowed.hasPrefix("a list of at most 64, each HOST:PORT") == true)
        #expect(field("audit.journald")?.fallback == nil)
        #expect(field("projects.NAME.default")?.fallback == "false")
    }

    @Test("fields that depend on another field's value")
    func conditions() {
        #expect(field("models[].backend.kind")?.conditions == [])
        #expect(field("models[].backend.keyFile")?.conditions == [#"kind: "openai""#])
        #expect(field("models[].backend.endpoint")?.conditions == [#"kind: "globusCompute""#])
        #expect(field("models[].backend.caFile")?.conditions == [#"kind: "first", "openai""#])
    }

    @Test("fields that allow other values with another field's value")
    func exceptions() throws {
        let url = try #require(field("models[].backend.url"))
        #expect(url.allowed.hasSuffix("without user, query and fragment"))
        #expect(Array(url.exceptions.keys) == [#"kind: "openai""#])
        #expect(url.exceptions.values.allSatisfy { $0.contains("[?QUERY]") })
        #expect(field("models[].backend.caFile")?.exceptions == [:])
    }
}
