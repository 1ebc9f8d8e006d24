import Base
import Selection
import Testing

@testable import ServerProfiles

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
    let prompt = try #require(Ollama().lengthCheck(of: request, path: "/v1/chat/completions", model: "smol"))
    #expect(prompt.path == "/api/chat" && prompt.body == expected.json)
    #expect(Ollama().lengthCheck(of: request, path: "/v1/audio/speech", model: "smol") == nil)
}

@Test func aReplacedModelLosesTheContextOfTheOneThatIsStillLoaded() async {
    let server = ScriptedServer(owner: "library", ["/api/version": #"{"version":"1"}"#, "/api/show": "{}"])
    server.pages["/api/tags"] = #"{"models":[{"name":"m","digest":"old"}]}"#
    server.pages["/api/ps"] = #"{"models":[{"name":"m","digest":"old","context_length":4096}]}"#
    #expect(await server.observe().contextTokens == 4096)
    server.pages["/api/tags"] = #"{"models":[{"name":"m","digest":"new"}]}"#
    server.pages["/api/show"] = #"{"capabilities":["completion","vision"],"parameters":"num_ctx 65536"}"#
    let observed = await server.observe()
    #expect(observed.contextTokens == 65536 && observed.abilities.has.contains(.images) && !observed.isInMemory)
}
