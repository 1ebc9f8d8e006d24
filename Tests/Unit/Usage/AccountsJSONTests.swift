import FoundationEssentials
import Storage
import Testing

@testable import Usage

/// Nodes of earlier releases write and read these messages through `Codable`.
struct AccountsJSONTests {
    private static let plain = AccountRow(
        requestID: "req_1", entry: "a/a1", server: nil, at: 0, user: "", subject: "", model: "m", route: "chat",
        outcome: "answered", status: 200)

    private static let full: AccountRow = {
        var row = AccountRow(
            requestID: "r\"\\/", entry: "a/a1", server: "b/b1", at: 1 << 49, user: "né\u{0}\n\u{85}🙂@x.org", subject: "s",
            key: "k", project: "p",
            model: "org/m", variant: "revision=1; dtype=2", route: "messages", outcome: "failed", status: 502)
        (row.isDirect, row.isContinuation, row.isEstimated) = (true, false, true)
        (row.requests, row.failures, row.inputTokens, row.outputTokens, row.cachedTokens) = (2, 3, 1 << 40, 5, 6)
        (row.firstTokenMilliseconds, row.milliseconds) = (7, 8)
        return row
    }()

    @Test func interoperatesWithCodable() throws {
        var continued = Self.plain
        continued.isContinuation = true
        for rows in [[], [Self.plain, Self.full, continued]] {
            #expect(try JSONDecoder().decode([AccountRow].self, from: Data(AccountsJSON.encode(rows))) == rows)
            #expect(AccountsJSON.rows(Array(try JSONEncoder().encode(rows))) == rows)
        }
        let replies = [ReconciliationReply(.known, Self.full), ReconciliationReply(.later), ReconciliationReply(.forgotten)]
        #expect(try JSONDecoder().decode([ReconciliationReply].self, from: Data(AccountsJSON.encode(replies))) == replies)
        #expect(AccountsJSON.replies(Array(try JSONEncoder().encode(replies))) == replies)
    }

    private func rows(replacing old: String, with new: String) -> [AccountRow]? {
        let text = String(decoding: AccountsJSON.encode([Self.plain]), as: UTF8.self)
        #expect(text.contains(old))
        return AccountsJSON.rows(Array(text.replacing(old, with: new).utf8))
    }

    @Test func unknownMembersAreIgnored() {
        #expect(rows(replacing: #""at":"#, with: #""later":{"at":1},"project":null,"at":"#) == [Self.plain])
    }

    @Test(arguments: [
        (#""at":0,"#, ""), (#""at":0"#, #""at":null"#), (#""at":0"#, #""at":-1"#), (#""at":0"#, #""at":"0""#),
        (#""at":0"#, #""at":0.5"#),
        (#""at":0"#, #""at":99999999999999999999"#), (#""model":"m""#, #""model":1"#),
        (#""isDirect":false"#, #""isDirect":0"#), ("[", "[1,"),
        ("]", ""), (#","milliseconds":0"#, ""),
    ])
    func anInvalidRowRejectsTheMessage(old: String, new: String) { #expect(rows(replacing: old, with: new) == nil) }

    @Test(arguments: [
        "", "{}", "[{}]", #"[{"verdict":"other"}]"#, #"[{"verdict":"known","row":{}}]"#, #"[{"verdict":"known","row":1}]"#,
    ])
    func anInvalidReplyRejectsTheMessage(text: String) { #expect(AccountsJSON.replies(Array(text.utf8)) == nil) }
}
