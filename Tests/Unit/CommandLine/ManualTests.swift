import Testing

@testable import CommandLine

@Suite struct ManualTests {
    @Test("completions know every command and option", arguments: Shell.allCases)
    func completions(shell: Shell) {
        let text = shell.completions
        for command in CommandSpecification.all {
            for word in command.name.words + command.options.map({ String($0.name.dropFirst(2)) }) {
                #expect(text.contains(word), "\(shell) does not know \(word) of \(command.name.rawValue)")
            }
        }
    }

    @Test func pagesMatchTheHelp() throws {
        let pages = Dictionary(uniqueKeysWithValues: ManPage.all.map { ($0.name, $0.text) })
        #expect(pages.count == CommandSpecification.all.count + 1)
        let status = try #require(pages["meshnode-status"])
        #expect(status.contains(".SH OPTIONS\n.TP\n\\fB\\-\\-without SITE\\fR\n"))
        let report = try #require(pages["meshnode-usage-report"])
        #expect(report.contains("(required)"))
    }

    @Test func escapesRoffSyntax() {
        #expect(ManPage.escaped(".\\-'") == "\\&.\\e\\-\\(aq")
    }
}
