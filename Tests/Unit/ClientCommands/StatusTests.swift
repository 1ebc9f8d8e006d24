import APITypes
import CommandLine
import Findings
import TestSupport
import Testing

@testable import ClientCommands
@testable import OperatingSystem

private func read(_ text: String) throws -> TopologyResponse { try decode(TopologyResponse.self, Array(text.utf8)) }

@Suite struct StatusTests {
    @Test func tablesWrapAndThenLeaveColumnsOut() {
        var table = Table(["ID", "WHY", "ADDRESS"])
        table.add(["req_1", "the server refused the connection twice", "mesh.example.org:8201"])
        #expect(table.text(.plain, columns: nil).split(separator: "\n").count == 2)
        let wrapped = table.text(.plain, columns: 52).split(separator: "\n")
        #expect(wrapped.count == 3 && wrapped.allSatisfy { $0.count <= 52 } && wrapped[1].hasSuffix(":8201"))
        #expect(table.text(.plain, columns: 40).hasSuffix("twice\n    address: mesh.example.org:8201\n"))
        table.mayOmitColumns = true
        #expect(table.text(.plain, columns: 40).hasSuffix("twice\n--wide adds ADDRESS\n"))
    }

    @Test func statusStripsControlCharacters() throws {
        let topology: TopologyResponse = try read(
            healthyTopology.replacing(#""id":"n""#, with: #""id":"n\u001b[2J\u009b1m""#))
        let text = StatusCommand.text(topology, [.fail("node", "x\u{1B}[2J")], .plain)
        #expect(!text.unicodeScalars.contains { $0.value == 0x1B || $0.value == 0x9B })
        #expect(text.contains("2 sites, 2 nodes alive, 3 of 6 slots busy"))
    }

    @Test func computesTheImpactOfLosingASite() throws {
        let loss = try SiteLoss(
            try read(healthyTopology.replacing(#""node":"a1","state""#, with: #""node":"a1","via":["b/b1"],"state""#)), "b")
        #expect(loss.models == [SiteLoss.Model(id: "n", sites: [], slotsBefore: 2, slotsAfter: 0)])
        #expect(loss.requests == 2 && loss.cutOff == ["a/a1"])
        let error = #expect(throws: CommandFailure.self) { try SiteLoss(try read(healthyTopology), "c") }
        #expect(error?.exitCode == 2 && error?.message.contains("allowed: a, b") == true)
    }
}
