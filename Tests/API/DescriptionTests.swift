import Base
import Globus
import Testing
import Transport

@testable import API

private func members(_ value: WireValue?) throws -> [String: WireValue] {
    let pairs = try #require(value?.pairs).map { ($0.key.text ?? "", $0.value) }
    return Dictionary(pairs) { first, _ in first }
}

/// `/openapi.json` against the table of routes.
@Suite struct DescriptionTests {
    private let paths: [String: WireValue]

    init() throws { paths = try members(WireJSON.parse(OpenAPIDocument.text)["paths"]) }

    @Test func everyRouteIsDescribedAndNoOther() throws {
        #expect(paths.count == RouteTable.entries.count, "a path that stands twice in the table")
        #expect(Set(paths.keys) == Set(RouteTable.entries.map { OpenAPIDocument.path(of: $0) }))
        #expect(Set(RouteTable.entries.map(\.route)) == Set(Route.allCases), "a route that no path leads to")
        for entry in RouteTable.entries {
            let operations = try members(paths[OpenAPIDocument.path(of: entry)])
            #expect(Set(operations.keys) == Set(entry.methods.map { "\($0)" }))
            for operation in operations.values {
                #expect(operation["summary"]?.text?.isEmpty == false, "\(entry.path)")
                #expect(operation["x-role"]?.text == entry.role?.name, "\(entry.path)")
            }
        }
    }

    @Test func operationsHaveNamesOfTheirOwn() throws {
        let names = try paths.values.flatMap { try members($0).values.map { $0["operationId"]?.text ?? "" } }
        #expect(Set(names).count == names.count)
    }
}
