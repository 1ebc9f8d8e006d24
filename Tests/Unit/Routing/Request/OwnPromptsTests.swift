import Base
import Testing
import Transport

@testable import Routing

@Suite struct OwnPromptsTests {
    private let prompts = OwnPrompts()

    /// Whether the cache may be reused for a conversation whose turns are a user's and the model's by turns.
    @discardableResult
    private func ask(_ owner: String, _ turns: [String], fields: String = "", at place: Int = 0, isRead: Bool = true) throws
        -> Bool
    {
        let messages = turns.enumerated().map { #"{"role":"\#($0 % 2 == 0 ? "user" : "assistant")","content":"\#($1)"}"# }
        let body = #"{"messages":[{"role":"system","content":"Be kind."},\#(messages.joined(separator: ","))]\#(fields)}"#
        let marks = try Array(body.utf8).withUnsafeBytes { bytes in
            try #require(JSONOutline(object: bytes)).withRoot(of: bytes) {
                PromptMarks($0, in: bytes, owner: owner, place: place)
            }
        }
        defer { if isRead { prompts.didRead(marks) } }
        return prompts.willSend(marks)
    }

    @Test func aConversationIsReusedFromItsSecondTurn() throws {
        var turns = ["question"]
        #expect(try !ask("alice", turns))
        for number in 0..<PromptMarks.maxTurns + 2 {
            try ask("bob", ["question"])
            turns += ["answer \(number)", "more"]
            #expect(try ask("alice", turns, fields: #","max_tokens":\#(number)"#))
        }
        #expect(try ask("alice", ["question", "answer 0", "edited"]))
    }

    @Test(arguments: ["Ms Doe is ill", "Mr Roe is ill"])
    func aGuessFaresAlikeWhetherOrNotItIsRight(_ guess: String) throws {
        try ask("alice", ["Ms Doe is ill"])
        try ask("alice", ["Ms Doe is ill", "Sorry.", "Why?"])
        try ask("bob", [String(guess.prefix(9))])
        #expect(try !ask("bob", [guess]))
        #expect(try ask("bob", [guess]))
        #expect(try ask("bob", [guess, "I see.", "Why?"]))
    }

    @Test(arguments: ["Hello.", #" \u0048ello."#])
    func aSharedBeginningOpensNothingBehindIt(_ answer: String) throws {
        try ask("alice", ["Hi", "Hello.", "Ms Doe is ill"], at: 1)
        try ask("bob", ["Hi"])
        #expect(try !ask("bob", ["Hi", answer, "Mr Roe is ill"]))
        #expect(try ask("bob", ["Hi", answer, "Mr Roe is ill", "Sorry.", "Why?"]))
    }

    @Test func onlyWhatThisServerHasReadCounts() throws {
        try ask("bob", ["question"], at: 1)
        try ask("bob", ["question"], isRead: false)
        try ask("bob", ["question"], fields: #","chat_template_kwargs":{"a":1}"#)
        #expect(try !ask("bob", ["question", "answer", "more"]))
    }

    @Test func oldPromptsAreForgotten() throws {
        try ask("alice", ["question"])
        let filler = (0...2 * PromptMarks.maxTurns).map { "\($0)" }
        for number in 0..<1100 { try ask("bob \(number)", filler) }
        #expect(try !ask("alice", ["question"]))
    }
}
