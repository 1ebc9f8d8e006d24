import Gossip
import Testing
import Transport

@testable import Configuration
@testable import DemoCommands
@testable import MeshNode

private func topology(_ site: String) throws(ConfigurationErrors) -> Topology {
    let text = "{ federation: 'demo', sites: [{ site: 'alpha' }, { site: 'beta', \(site) }] }"
    return try Decoding.decode(
        Array(text.utf8), file: "t.json5", directory: "/t", validatingFiles: false, Topology.decode)
}

@Suite struct NetworkConfigurationTests {
    @Test(
        "settings survive a round trip",
        arguments: [
            #"proxy: { url: "http://proxy.example:3128" }"#,
            #"proxy: { url: "http://proxy.example:3128", userFile: "/u", passwordFile: "/p", noProxy: [] }"#,
            #"proxy: { url: "http://proxy.example:3128", noProxy: [".lab.gov", "10.0.0.0/8", "host"] }"#,
            #"carriers: ["b.example:8201", "10.0.0.1:443"], parkedPerCarrier: 2"#,
            #"carrier: { enabled: true, parkedPerNode: 3, splices: 5, idleSeconds: 60 }"#,
            #"timeouts: { linkKeepAliveSeconds: 10 }"#,
        ])
    func roundTrip(_ fields: String) throws {
        let node = try decodeNode(fields)
        let again = try node.renderedAndDecoded()
        #expect(again == node)
        #expect(node != (try decodeNode("")))
    }

    @Test("loopback bypasses the proxy unless noProxy is empty")
    func bypass() throws {
        func covers(_ fields: String, _ host: String) throws -> Bool {
            let proxy = try #require(try decodeNode("proxy: { url: 'http://p:1', \(fields) }").proxy)
            return try proxy.httpProxy().covers(host)
        }
        #expect(try !covers("", "127.0.0.1"))
        #expect(try !covers("noProxy: ['.lab.gov']", "localhost"))
        #expect(try !covers("noProxy: ['.lab.gov']", "x.lab.gov"))
        #expect(try covers("noProxy: ['.lab.gov']", "elsewhere.gov"))
        #expect(try covers("noProxy: []", "127.0.0.1"))
    }

    @Test(
        "rejects invalid settings",
        arguments: [
            (#"proxy: { url: "https://p:1" }"#, "proxy.url"),
            (#"proxy: { url: "http://user:pw@p:1" }"#, "proxy.url"),
            (#"proxy: { url: "http://p:1", userFile: "/u" }"#, "proxy.passwordFile"),
            (#"proxy: { url: "http://p:1", noProxy: ["10.0.0.0/99"] }"#, "proxy.noProxy"),
            (#"carriers: ["b.example"]"#, "carriers"),
            (#"carriers: ["b.example:1", "b.example:1"]"#, "carriers"),
            (#"parkedPerCarrier: 2"#, "parkedPerCarrier"),
            (#"carriers: ["b.example:1"], carrier: { enabled: true }"#, "carrier"),
            (#"carrier: { enabled: "yes" }"#, "carrier.enabled"),
            (#"timeouts: { linkKeepAliveSeconds: 0 }"#, "timeouts.linkKeepAliveSeconds"),
        ])
    func rules(fields: String, field: String) {
        #expect { try decodeNode(fields) } throws: { "\($0)".contains(" \(field)") }
    }

    @Test("a relay is off unless it is enabled")
    func disabledRelay() throws {
        #expect(try decodeNode("carrier: {}").carrier == nil)
        #expect(try decodeNode("carrier: { enabled: false }").carrier == nil)
        #expect(try decodeNode("carrier: { enabled: true }").carrier == RelayConfiguration())
    }

    @Test("relays of a topology's sites")
    func topologies() throws {
        let good = try topology("outboundOnly: true, carriers: ['alpha/a1']")
        #expect(good.relays(of: good.sites[1]).map(\.description) == ["alpha/a1"])
        for bad in [
            "outboundOnly: true", "carriers: ['alpha']", "outboundOnly: true, carriers: ['beta']",
            "outboundOnly: true, carriers: ['gamma']", "outboundOnly: true, carriers: ['alpha/a2']",
        ] {
            #expect(throws: ConfigurationErrors.self) { try topology(bad) }
        }
    }
}
