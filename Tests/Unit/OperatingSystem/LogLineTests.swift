import FoundationEssentials
import Testing

@testable import OperatingSystem

@Suite("Log lines")
struct LogLineTests {
    private static let hostile = "a\nb\u{1B}[31m \"c\" \\"

    private struct Line: Decodable {
        var level: String
        var node: String
        var message: String
        var user: String
        var status: Int
    }

    @Test("One event is one line, whatever it contains")
    func text() {
        let line = LogLine(json: false, source: "s/n", isForJournal: false)
        let text = line.text(
            .info, Self.hostile, [("user", .text("x y\nz")), ("status", .number(200)), ("site", .text("s"))])
        #expect(text.hasSuffix("info    [s/n] a b [31m \"c\" \\ user=\"x y z\" status=200 site=s\n"))
        #expect(text.filter { $0 == "\n" }.count == 1)
    }

    /// Terminals that support C1 interpret CSI and OSC as single characters (`less -R`, `journalctl`, `tail`).
    @Test("Text from a peer cannot control a terminal", arguments: [false, true])
    func terminal(json: Bool) {
        let line = LogLine(json: json, source: "s/n", isForJournal: false)
        let text = line.text(.info, "\u{9B}2J", [("user", .text("x\u{9D}0;title\u{9C}\u{202E}"))])
        #expect(!text.unicodeScalars.contains { (0x7F..<0xA0).contains($0.value) || $0.value == 0x202E })
    }

    @Test("A JSON line can be parsed")
    func json() throws {
        let line = LogLine(json: true, source: "s/n", isForJournal: false)
        let text = line.text(.warning, Self.hostile, [("user", .text(Self.hostile)), ("status", .number(503))])
        let found = try JSONDecoder().decode(Line.self, from: Data(text.utf8))
        #expect(found.level == "warning" && found.node == "s/n" && found.status == 503)
        #expect(found.message == "a b [31m \"c\" \\" && found.user == found.message)
    }

    @Test("Journal lines start with the priority", arguments: [(LogLevel.debug, 7), (.info, 6), (.warning, 4), (.error, 3)])
    func journal(level: LogLevel, priority: Int) {
        for json in [false, true] {
            let line = LogLine(json: json, source: "s/n", isForJournal: true)
            #expect(line.text(level, "x").hasPrefix("<\(priority)>\(json ? "{" : "2")"))
        }
    }
}
