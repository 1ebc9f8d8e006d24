import Testing

@testable import ClientCommands
@testable import Configuration
@testable import OperatingSystem

private func document(_ authentication: String, federation: String = "f") -> [UInt8] {
    let text = """
        {"federation":"\(federation)","site":"a","node":"n","version":"1","draining":false,"cutOff":false,"dataRules":false,
        "nodes":[],"authentication":\(authentication)}
        """
    return Array(text.utf8)
}

@Suite struct NodeDiscoveryTests {
    @Test("reads the login parameters")
    func login() throws {
        let body = document(
            #"""
            {"methods":["globus"],"authorizationServer":"https://Auth.globus.org/","nativeClientId":"app",
             "scopes":[{"site":"a","scope":"s","apis":["https://a.example"]}],"more":1}
            """#)
        let login = try NodeDiscovery.read(body, from: "http://n").login(at: "http://n")
        #expect(login.server == "https://auth.globus.org" && login.clientID == "app")
        #expect(login.sites == [SiteScope(site: "a", scope: "s", apis: ["https://a.example"])])
    }

    private static func globusLogin(
        _ server: String = "https://x", client: String = "c", scope: String = "s", api: String = "http://a"
    )
        -> String
    {
        #"{"methods":[],"authorizationServer":"\#(server)","nativeClientId":"\#(client)","scopes":[{"site":"a","scope":"\#(scope)","apis":["\#(api)"]}]}"#
    }

    @Test(
        "rejects missing or unsafe login parameters",
        arguments: [
            (#"{"methods":["static"]}"#, "has no login"),
            (#"{"methods":[],"authorizationServer":"https://x","nativeClientId":"c","scopes":[]}"#, "has no login"),
            (globusLogin("http://auth.example"), "not https"), (globusLogin("https://u@auth.example"), "not https"),
            (globusLogin("https://auth.example/path"), "not https"), (globusLogin("file:///etc/passwd"), "not https"),
            (globusLogin(client: "a b"), "cannot be used"), (globusLogin(scope: "a b"), "cannot be used"),
            (globusLogin(scope: "a\\u001b"), "cannot be used"), (globusLogin(scope: ""), "cannot be used"),
        ])
    func refused(authentication: String, message: String) throws {
        let discovery = try NodeDiscovery.read(document(authentication), from: "http://n")
        let failure = #expect(throws: CommandFailure.self) { try discovery.login(at: "http://n") }
        #expect(failure?.message.contains(message) == true && failure?.exitCode == 1, "\(failure?.message ?? "")")
    }

    @Test(
        "allows plain HTTP on loopback addresses",
        arguments: ["http://127.0.0.1:80", "http://127.9.9.9", "http://[::1]:1", "http://localhost"])
    func loopback(server: String) throws {
        #expect(throws: Never.self) {
            try NodeDiscovery.read(document(Self.globusLogin(server)), from: "http://n").login(at: "http://n")
        }
    }

    @Test(
        "rejects a body that is not a discovery document",
        arguments: ["", "<html>", "[]", "{}", String(decoding: document("{}", federation: #"f\u001b"#), as: UTF8.self)])
    func invalidDocument(body: String) {
        #expect(throws: CommandFailure.self) { try NodeDiscovery.read(Array(body.utf8), from: "http://n") }
    }

    @Test("skips the invalid entries of other sites")
    func invalidEntries() throws {
        let body = document(
            #"""
            {"authorizationServer":"https://x","nativeClientId":"c","scopes":[
             {"site":"b","scope":"two words","apis":[]},{"site":"a","scope":"s","apis":["javascript:1","http://a"]}]}
            """#)
        let login = try NodeDiscovery.read(body, from: "http://n").login(at: "http://n")
        #expect(login.sites == [SiteScope(site: "a", scope: "s", apis: ["http://a"])])
    }

    @Test(
        "origins are normalized",
        arguments: [
            ("https://A.example", "https://a.example"), ("https://a.example:443/", "https://a.example"),
            ("http://a.example:80", "http://a.example"), ("http://a.example:443", "http://a.example:443"),
            ("http://[::1]:8101/v1", "http://[::1]:8101"),
        ])
    func origins(text: String, origin: String) { #expect(WebAddress(text)?.origin == origin) }
}
