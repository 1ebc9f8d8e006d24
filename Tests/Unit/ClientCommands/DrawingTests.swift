import APITypes
import FoundationEssentials
import Testing

@testable import ClientCommands
@testable import CommandLine

@Suite struct DrawingTests {
    @Test func usesColourOnlyOnTerminals() {
        func palette(_ isTerminal: Bool, _ environment: [String: String]) -> Bool {
            Palette(isTerminal: isTerminal, environment: { environment[$0] }).isOn
        }
        #expect(palette(true, ["TERM": "xterm"]) && palette(true, [:]))
        #expect(!palette(false, [:]) && !palette(true, ["NO_COLOR": "1"]) && !palette(true, ["TERM": "dumb"]))
        #expect(Palette(isOn: true).paint("x", .bad) == "\u{1B}[31mx\u{1B}[0m" && Palette.plain.paint("x", .bad) == "x")
    }

    @Test func colouredColumnsStayAligned() {
        var table = Table(["A", "B"])
        table.add(["wide", "x"], [0: .bad])
        table.add(["w\u{1B}[1m\u{9B}", ""])
        #expect(table.text == "A      B\nwide   x\nw [1m\n")
        let coloured = table.text(Palette(isOn: true))
        #expect(coloured.contains("\u{1B}[31mwide\u{1B}[0m   x\n"))
    }

    @Test(
        arguments: [
            (0, "", ""), (0.001, "▏", "#"), (0.5, "██", "##"), (0.53, "██▏", "##"), (1, "████", "####"),
            (.nan, "████", "####"),
        ]
            as [(Double, String, String)])
    func bars(share: Double, unicode: String, plain: String) {
        #expect(
            Bar.text(share, width: 4, usesUnicode: true) == unicode && Bar.text(share, width: 4, usesUnicode: false) == plain
        )
    }

    @Test func truncationKeepsColourSequences() {
        #expect(Screen.cut("\u{1B}[31mabc\u{1B}[0mdef", to: 4) == "\u{1B}[31mabc\u{1B}[0md")
        #expect(Screen.cut("\u{1B}[31mabc\u{1B}[0m", to: 2) == "\u{1B}[31mab\u{1B}[0m")
    }

    @Test func drawsCandidatesAsBars() throws {
        let load = #""local":false,"slots":1,"running":0,"waiting":0,"sentSince":0,"free":1"#
        let route = try JSONDecoder().decode(
            RouteResponse.self,
            from: Data(
                """
                {"model":"m","chosen":"b","node":"b1","reason":"spill","scaling":"","history":[],"candidates":[
                {\(load),"site":"a","node":"a1","state":"running","expectedSeconds":2},
                {\(load),"site":"b","node":"b1","state":"running","expectedSeconds":0.5},
                {\(load),"site":"c","node":"c1","state":"stopped","excluded":"it does not run there"}]}
                """.utf8))
        #expect(
            route.barChart(.plain, usesUnicode: false) == """
                   SITE  EXPECTED WAIT
                >  b/b1  500 ms         ########                          spill
                   a/a1  2.00 s         ################################
                   c/c1  out            it does not run there

                """)
    }

    /// A rate is the increase of a counter divided by the time between the samples. The busiest rows come first.
    @Test func computesRatesBetweenSamples() throws {
        let load = try JSONDecoder().decode(
            LoadResponse.self,
            from: Data(
                """
                {"at":"","sites":[
                {"site":"a","node":"a1","models":[{"id":"m","state":"running","slots":4,"running":1,"waiting":0,"timeToFirstTokenSeconds":0.25}]},
                {"site":"a","node":"a2","models":[{"id":"m","state":"running","slots":4,"running":3,"waiting":2}]},
                {"site":"b","node":"b1","models":[{"id":"m","state":"running","slots":4,"running":0,"waiting":0}]}]}
                """.utf8))
        let key = TopSample.ModelSite(model: "m", site: "a")
        let gone = TopSample.ModelSite(model: "m", site: "gone")
        let before = TopSample(at: 10, load: load, counters: [key: .init(requests: 5, failures: 0, tokens: 100)])
        let now = TopSample(
            at: 12, load: load,
            counters: [key: .init(requests: 9, failures: 1, tokens: 300), gone: .init(requests: 1, failures: 0, tokens: 8)])
        let rows = TopFrame(before, now).rows
        #expect(rows.map(\.site) == ["a", "gone", "b"])
        #expect(rows[0].requestsPerSecond == 2 && rows[0].tokensPerSecond == 100 && rows[0].failuresPerSecond == 0.5)
        #expect(
            rows[0].running == 4 && rows[0].slots == 8 && rows[0].waiting == 2 && rows[0].timeToFirstTokenSeconds == 0.25)
        #expect(TopFrame(now, before).rows.allSatisfy { $0.requestsPerSecond == 0 })
    }
}
