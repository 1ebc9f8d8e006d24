import Base
import LocalModels
import Testing

@testable import Routing

@Test func aConversationKeepsAllOfItsPromptInOllamasFormat() throws {
    let request = try WireJSON.parse(
        #"""
        {"model":"public","max_tokens":500,"tools":[{"type":"function","function":{"name":"f"}}],"messages":[
         {"role":"user","content":[{"type":"text","text":"a"},{"type":"image_url","image_url":{"url":"data:image/png;base64,QQ=="}}]},
         {"role":"assistant","content":null,"tool_calls":[{"id":"1","function":{"name":"f","arguments":"{\"x\":1}"}}]}]}
        """#)
    let expected = try WireJSON.parse(
        #"""
        {"model":"smol","truncate":false,"stream":false,"options":{"num_predict":1},"messages":[
         {"role":"user","content":"a","thinking":null,"images":["QQ=="],"tool_calls":[]},
         {"role":"assistant","content":"","thinking":null,"images":[],"tool_calls":[{"function":{"name":"f","arguments":{"x":1}}}]}],
         "tools":[{"type":"function","function":{"name":"f"}}]}
        """#)
    let prompt = try #require(OllamaPrompt(request, .chat, model: "smol"))
    #expect(prompt.path == "/api/chat" && prompt.body == expected)
    #expect(OllamaPrompt(request, .speech, model: "smol") == nil)
}
