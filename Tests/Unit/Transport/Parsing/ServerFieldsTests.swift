import Testing

@testable import Transport

/// What a server gets of a body, or the field for which it is refused.
private func outcome(_ text: String, isForm: Bool = false) -> String {
    bytes(text).withUnsafeBytes { raw in
        do throws(JSONSyntaxError) {
            let body = isForm ? try InferenceBody.scanForm(raw, boundary: "b") : try InferenceBody.scan(raw)
            return String(decoding: body.removals.applied(in: raw), as: UTF8.self)
        } catch { return "refused \(error.field ?? error.reason)" }
    }
}

private func hasURLs(_ text: String) -> Bool {
    bytes(text).withUnsafeBytes { (try? InferenceBody.scan($0))?.hasURLs == true }
}

private func form(_ parts: (name: String, value: String)...) -> String {
    parts.map { "--b\r\nContent-Disposition: form-data; name=\"\($0.name)\"\r\n\r\n\($0.value)\r\n" }.joined() + "--b--\r\n"
}

@Suite struct ServerFieldsTests {
    @Test(arguments: [
        #"{"priority":-5,"model":"m"}"#, #"{"model":"m","priority":0}"#,
        #"{"rid":"a","id_slot":1,"model":"m","options":{}}"#,
        #"{"model":"m","models":["n"],"fallbacks":[{"m":["n"]}],"router_settings_override":{"fallbacks":["n"]}}"#,
        #"{"priority":1,"priority":2,"model":"m","priority":3,"priority":4}"#, #"{"model":"m","pri\u006frity":1}"#,
        #"{"Keep_Alive":-1,"model":"m"}"#, "{\"model\":\"m\",\"\u{212A}eep_alive\":0}",
        #"{"rid":1 , "model":"m" , "rid":2}"#,
        #"{"model":"m","lora_path":null,"lora":[ ],"chat_template":"","kv_transfer_params":{},"lora_path":[null]}"#,
    ])
    func isRemoved(_ body: String) {
        #expect(outcome(body).filter { $0 != " " } == #"{"model":"m"}"#)
    }

    @Test(arguments: [
        (#""lora_path":"sql""#, "lora_path"), (#""lora_path":[null,"sql"]"#, "lora_path"),
        (#""lora_path":" ""#, "lora_path"),
        (#""lora_path":null,"lora\u005fpath":"sql""#, "lora_path"), (#""lora":[{"id":0,"scale":1}]"#, "lora"),
        (#""chat_template_kwargs":{"a":1,"chat\u005ftemplate":"{{ x }}"}"#, "chat_template_kwargs.chat_template"),
        (#""extra_body":"{\"extra_params\":{\"lora\":\"a\"}}""#, "extra_body.lora"),
        (#""extra_body":"{\"a\":NaN,\"lora\":\"a\"}""#, "extra_body"),
        (#""extra_body":{"extra_body":{"extra_body":{"extra_body":{}}}}"#, "extra_body"),
        (#""input":[{"text":"a"},{"image":"/data/scan.png"}]"#, "input"),
        (#""documents":{"content":[{"image_url":{"url":"file:///a"}}]}"#, "documents"),
        (Array(repeating: #""rid":1"#, count: InferenceBody.maxRemovals + 1).joined(separator: ","), "rid"),
    ])
    func isRefused(_ members: String, _ field: String) throws {
        let body = #"{"model":"m",\#(members)}"#
        #expect(outcome(body) == "refused \(field)")
        #expect(try bytes(body).withUnsafeBytes { try InferenceBody.scan($0, isScreened: false) }.removals.isEmpty)
    }

    @Test(arguments: [
        #""chat_template_kwargs":{"enable_thinking":false,"chat_template":null}"#, #""extra_body":"text""#,
        #""metadata":{"priority":1,"lora":"a"}"#, #""url":"/v1/chat","":1,"Other":2"#, #""documents":["{ /etc/a }"]"#,
        #""messages":[{"content":[{"type":"tool_use","input":{"url":"file:///a","image":"/a.png","content":{"video":"a.b"}}}]}]"#,
        #""messages":[{"content":[{"source":{"type":"text","data":"file: a.txt"}},{"source":"/a.txt","url":"a.b"}]}]"#,
    ])
    func isUnchanged(_ members: String) {
        let body = #"{"model":"m",\#(members)}"#
        #expect(outcome(body) == body)
    }

    @Test func theScanNoticesEveryName() {
        for (name, rule) in ServerFields.rules {
            let found = outcome(#"{"model":"m","\#(name)":{"lora":1,"image":"/a"}}"#)
            switch rule {
            case .removed: #expect(found == #"{"model":"m"}"#)
            case .refused, .parts: #expect(found == "refused \(name)")
            case .container, .extensions: #expect(found == "refused \(name).lora")
            case .address: #expect(outcome(form((name, "/a.png")), isForm: true) == "refused \(name)")
            case .media: #expect(hasURLs(#"{"\#(name)":["http://a"]}"#))
            }
        }
    }

    @Test(arguments: [
        (#"{"dp_rank":1}"#, "{}"), (#"{"dp_rank":1,"cache_salt":"a"}"#, "{}"),
        (#"{"dp_rank":1,"greed_sampling":true,"extra_fields":["worker_id"]}"#, #"{"greed_sampling":true}"#),
        (#"{"guided_json":{"dp_rank":1},"cache_s\u0061lt":"a"}"#, #"{"guided_json":{"dp_rank":1}}"#), ("null", "null"),
    ])
    func extensionsLoseOnlyWhatSteersACluster(_ sent: String, _ passed: String) {
        #expect(outcome(#"{"model":"m","nvext":\#(sent)}"#) == #"{"model":"m","nvext":\#(passed)}"#)
    }

    @Test(arguments: [
        (#"{"uuid":"a","image_url":{"url":"data:a","uuid":"b"}}"#, #"{"image_url":{"url":"data:a"}}"#),
        (#"{"image_embeds":"a","uuid":1}"#, #"{"image_embeds":"a"}"#), (#"{"\u0075uid":"a","uuid":"b"}"#, "{}"),
        (#"{"output":[{"uuid":"a"}],"input":{"uuid":"a"}}"#, #"{"output":[{}],"input":{"uuid":"a"}}"#),
    ])
    func mediaLoseTheirIDs(_ sent: String, _ passed: String) {
        for field in ["messages", "input", "documents"] {
            func body(_ part: String) -> String {
                #"{"\#(field)":[{"content":[\#(Array(repeating: part, count: 100).joined(separator: ","))]}]}"#
            }
            #expect(outcome(body(sent)) == body(passed))
        }
    }

    static let mediaParts = [
        #"{"image_url":{"url":"@"}}"#, #"{"type":"input_image","image_url":"@"}"#, #"{"audio_url":"@"}"#,
        #"{"video_url":{"url":"https://a","url":"@"}}"#, #"{"image\u005furl":{"\u0075rl":"@"}}"#, #"{"video":"@"}"#,
        #"{"input_audio":{"url":"@"}}"#, #"{"content":[[],{"source":{"url":"@"}}]}"#, #"{"output":[ {"image_url":"@"} ]}"#,
    ]

    @Test(arguments: [
        ("file:///etc/a", true), ("FILE:/a", true), (#"\u0066ile:\/\/\/a"#, true), ("/etc/a", true), ("a.mp4", true),
        ("data/a", true), (" file:///a", true), ("/9j/../etc/a", true), ("DATA:/../a", true), ("ftp://a", true),
        ("https://example.org/a.png", false), (#"https:\/\/example.org"#, false), ("HTTP://example.org", false),
        ("data:image/png;base64,AA/A", false), (#"\/9j\/4AAQ"#, false), ("iVBORw0/", false), ("", false),
    ])
    func media(_ address: String, _ isRefused: Bool) {
        for part in Self.mediaParts {
            let body = #"{"messages":[{"content":[\#(part.replacing("@", with: address))]}]}"#
            #expect(outcome(body) == (isRefused ? "refused messages" : body))
        }
    }

    @Test(arguments: [("file://a", true), (#"\u0066ile://a"#, true), ("//uQ", false), ("fw/A", false)])
    func inlineMedia(_ data: String, _ isRefused: Bool) {
        let body = #"{"messages":[{"content":[{"input_audio":{"data":"\#(data)"}}]}]}"#
        #expect(outcome(body) == (isRefused ? "refused messages" : body))
    }

    @Test(arguments: [
        ("http://a/b.png", true), ("HTTPS://a", true), (#"\u0068ttp:\/\/a"#, true), ("data:image/png;base64,AA/A", false),
        ("DATA:image/png;base64,AA", false), ("iVBORw0/", false),
    ])
    func urlsAreNoticed(_ address: String, _ isURL: Bool) {
        let parts =
            Self.mediaParts.filter { !$0.contains("https") } + [
                #"{"IMAGE_URL":{"Url":"@"}}"#, #"{"video":["@"]}"#, #"{"input_audio":{"data":"@"}}"#, #"{"audio":"@"}"#,
                #"{"type":"image","url":"@"}"#, #"{"file":{"file_id":"@"}}"#, #"{"file_url":"@"}"#,
                #"{"type":"tool_result","content":[{"source":{"type":"url","url":"@"}}]}"#,
            ]
        for part in parts {
            for field in ["messages", "input", "documents"] {
                let body = #"{"\#(field)":[{"content":[\#(part.replacing("@", with: address))]}]}"#
                #expect(hasURLs(body) == isURL, "\(body)")
            }
        }
        let task = bytes(#"{"model":"m","any":{"name":["\#(address)"]}}"#)
        #expect(task.withUnsafeBytes { try? InferenceBody.scanTask($0) }?.hasURLs == isURL)
    }

    @Test(arguments: [
        #""http://a""#, #"{"type":"text","text":"http://a","citations":[{"url":"http://a"}]}"#,
        #"{"type":"tool_use","input":{"url":"http://a"}}"#, #"{"content":[{"url":"http://a","type":"web_search_result"}]}"#,
        #"{"source":{"type":"text","data":"http://a"}}"#,
    ])
    func aURLInTextIsNotFetched(_ part: String) {
        let body = #"{"messages":[{"content":[\#(part)]}]}"#
        #expect(outcome(body) == body && !hasURLs(body))
    }

    @Test(arguments: [("url", true), ("image", true), ("prompt", false)])
    func urlsInForms(_ name: String, _ isFetched: Bool) {
        let body = bytes(form((name, "https://a/b.png")))
        #expect(body.withUnsafeBytes { try? InferenceBody.scanForm($0, boundary: "b") }?.hasURLs == isFetched)
    }

    @Test func forms() {
        let kept = [("model", "m"), ("url", "https://example.org/a.png")]
        let sent = form(("priority", "-1"), kept[0], ("lora", ""), kept[1], ("RID", "a"))
        #expect(outcome(sent, isForm: true) == form(kept[0], kept[1]))
        #expect(outcome(form(("lora", "a")), isForm: true) == "refused lora")
        #expect(outcome(form(("extra_body", #" {"lora":"a"}"#)), isForm: true) == "refused extra_body.lora")
        let encoded = form(("url", "L2E=")).replacing("\r\n\r\n", with: "\r\nContent-Transfer-Encoding: base64\r\n\r\n")
        #expect(outcome(encoded, isForm: true) == "refused url")
        #expect(InferenceBody.boundary(of: "multipart/form-data; charset=utf-7; boundary=b") == nil)
    }

    @Test func anInsertionStaysBeforeARemoval() {
        let splices = [BodySplice(1..<3, []), BodySplice(at: 1, "x")].inOrder
        #expect(bytes("abcd").withUnsafeBytes { splices.applied(in: $0) } == bytes("axd"))
    }
}
