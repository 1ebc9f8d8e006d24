import Base
import Testing

@Suite struct SecretTextTests {
    @Test(arguments: [
        "sk-1", " sk-1\t\r\n", "\u{FEFF}sk-1", "\n\nsk-1\n\n", "\"sk-1\"", "Bearer sk-1", "VLLM_API_KEY=sk-1",
        "export HF_TOKEN='sk-1'", "api_key = \"sk-1\"", "# of the cluster\nsk-1\n", "sk-1\u{A0}",
    ])
    func extractsTheToken(_ text: String) { #expect(SecretText.token(in: text) == "sk-1") }

    @Test(arguments: ["c2VjcmV0==", "KEY==", "abc=def", "#hash", "\"", "", "one\ntwo"])
    func anythingElseIsLeftAlone(_ text: String) { #expect(SecretText.token(in: text) == text) }
}
