import Base
import Gossip
import Testing

@testable import Routing

@Suite struct WorkReportTests {
    private func parse(_ text: String) -> WorkReport? { Array(text.utf8).withUnsafeBytes { WorkReport($0) } }

    @Test(arguments: ["", "; later=1"]) func aReportSurvivesItsText(suffix: String) {
        let report = WorkReport(servers: 2, leastTokens: 0.5, otherTokens: 1e30, readingSpeed: 7000)
        #expect(report.text.description == "servers=2; least=1; others=999999999; reading=7000; writing=0")
        #expect(parse(report.text.description + suffix) == report)
    }

    @Test(arguments: ["", "-1", "1.5", "1e9", "99999999999999999999"]) func anInvalidNumberIsRejected(number: String) {
        #expect(parse("servers=1; least=0; others=0; reading=\(number); writing=0") == nil)
    }
}
