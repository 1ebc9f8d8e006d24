import Testing
import Transport

@testable import Routing
@testable import Selection

@Suite struct PromptLayoutTests {
    private let index = PrefixIndex(capacity: 1 << 14, secret: 0x243f_6a88_85a3_08d3)

    /// `TEXT` stands for 10,000 tokens, and `FILE` for a picture of 1 MB.
    private func prefixes(_ fields: String, model: String = "m", sharers: UInt64 = 1) throws -> PromptPrefixes {
        let json = "{\(fields)}".replacing("TEXT", with: String(repeating: "abc ", count: 10_000))
            .replacing("FILE", with: "data:image/png;base64," + String(repeating: "AAAA", count: 250_000))
        return try Array(json.utf8).withUnsafeBytes {
            PromptLayout(scan: try InferenceBody.scan($0), body: $0).prefixes(model: model, sharers: sharers, in: index)
        }
    }

    private func match(_ second: PromptPrefixes, after first: String) throws -> CacheModel.Match {
        var cache = CacheModel()
        cache.insert(try prefixes(first), uncachedTokens: 0)
        return cache.match(second)
    }

    @Test(arguments: [
        (#""prompt":"TEXT Why?""#, #""temperature":1,"cache_salt":null,"prompt":"TEXT TEXT""#),
        (
            #""messages":[{"role":"user","content":"TEXT Why?"}]"#,
            #""messages":[{"role":"user","content":"TEXT How?"}],"user":"u""#
        ),
        (#""input":"Why?","instructions":"TEXT""#, #""instructions":"TEXT","input":"TEXT","prompt_cache_key":"k""#),
        (#""messages":["a"],"tools":["TEXT"]"#, #""messages":["TEXT"],"tools":["TEXT"]"#),
        (
            #""system":[{"text":"x-anthropic-billing-header: cch=1;"},{"text":"TEXT"}]"#,
            #""system":[{"text":"x-anthropic-billing-header: cch=22;"},{"text":"TEXT"}]"#
        ),
        (
            #""messages":[{"role":"user","content":"TEXT"}]"#,
            #""messages":[{"role":"user","content":"TEXT"},{"content":[{"image_url":"FILE"}]}]"#
        ),
    ]) func theCommonTextIsFound(first: String, second: String) throws {
        #expect((9500...10_500).contains(try match(prefixes(second), after: first).expectedTokens))
    }

    @Test func modelsOwnersSaltsAndInstructionsSeparate() throws {
        let fields = #""input":"TEXT""#
        let others = [
            try prefixes(fields, model: "n"), try prefixes(fields, sharers: 2),
            try prefixes(fields + #","cache_salt":"s""#),
            try prefixes(fields + #","instructions":"Be brief.""#),
        ]
        for other in others { #expect(try match(other, after: fields).prefixCount == 0) }
    }

    @Test func aLaterTurnAndAKeyAreFamiliarButARepeatedQuestionIsNot() throws {
        let question = #"{"role":"user","content":"Why?"}"#
        func isFamiliar(_ fields: String) throws -> Bool {
            try match(prefixes(fields), after: #""prompt_cache_key":"k","messages":[\#(question)]"#).promptsSinceLastTurn
                != nil
        }
        #expect(try isFamiliar(#""messages":[\#(question),{"role":"assistant"},\#(question)]"#))
        #expect(try isFamiliar(#""prompt_cache_key":"k","messages":[]"#))
        #expect(try !isFamiliar(#""messages":[\#(question)]"#))
    }

    @Test(arguments: [
        "", #""messages":[]"#, #""prompt":"""#, #""messages":null"#, #""messages":[[[{"role":"user"}]]]"#,
        #""messages":["\\"]"#,
        #""system":"x-anthropic-billing-header""#,
    ]) func unusualPromptsMatchAtMostThemselves(fields: String) throws {
        let prompt = try prefixes(fields)
        #expect((0...prompt.tokens).contains(try match(prompt, after: fields).expectedTokens))
    }
}
