import ClientCommands
import Foundation
import Membership
import Testing
import Transport
import Trust

@testable import AccessSettings
@testable import BackendsSettings
@testable import CommandLine
@testable import Configuration
@testable import FederationCommands
@testable import NodeFolder
@testable import OperatingSystem

/// `serve` can load the configuration that `join` writes.
@Suite struct NodeFileTests {
    private func file(_ change: (inout NodeFile) -> Void = { _ in }) throws -> NodeFile {
        let invocation = Invocation(
            command: .federationJoin,
            values: ["--listen-api": "127.0.0.1:8101", "--listen-mesh": "10.1.0.5:8201"])
        var file = NodeFile(
            federation: "demo", site: "fourth", node: "n1", addresses: try NodeAddresses(invocation, local: "10.1.0.5"),
            seeds: ["mesh.example.org:8201"], detected: DetectedServices(), operatorDigest: String(repeating: "a", count: 64)
        )
        change(&file)
        return file
    }

    private func load(_ file: NodeFile) throws -> NodeConfiguration {
        let folder = FileManager.default.temporaryDirectory.path + "/nodefile-\(UInt64.random(in: 0 ... .max))"
        try SecretFile.makeDirectory(folder)
        defer { try? FileManager.default.removeItem(atPath: folder) }
        try SecretFile.write(folder + "/node.json5", Array(file.render().utf8))
        return try NodeConfiguration.load(path: folder + "/node.json5")
    }

    @Test func aFileWithoutDetectedServicesLoads() throws {
        let node = try load(try file())
        #expect(node.federation == "demo" && node.site == "fourth" && node.node == "n1" && node.models.isEmpty)
        #expect(node.listen.mesh.description == "10.1.0.5:8201" && node.seeds.first?.port == 8201)
        #expect(node.tokens.map(\.role) == [.operator] && node.trust.issuer == nil && node.tls == nil)
        #expect(node.stateDirectory.hasSuffix("/state"))
    }

    @Test func detectedModelsAreOffered() throws {
        let node = try load(
            try file {
                $0.detected.servers = [
                    DetectedServices.Server(url: "http://127.0.0.1:8000/v1", models: ["llama-8b", "shared"]),
                    DetectedServices.Server(url: "http://127.0.0.1:8080/v1", models: ["shared"]),
                    DetectedServices.Server(url: "http://127.0.0.1:9/v1", problem: "nothing answers there yet"),
                ]
                $0.detected.globusClient = (
                    id: "facd7ccc-c5f4-42aa-916b-a0e270e2c2a9", secretVariable: "GLOBUS_CLIENT_SECRET"
                )
                $0.detected.scheduler = "PBS"
                $0.relays = ["c.example.org:8201"]
                $0.proxy = ProxyConfiguration(url: "http://proxy.lab.gov:3128", noProxy: [".lab.gov"])
                $0.isAuthority = true
            })
        #expect(node.models.map(\.id) == ["llama-8b", "shared"])
        #expect(
            node.models.map(\.backend) == Array(repeating: .openAI(OpenAIBackend(url: "http://127.0.0.1:8000/v1")), count: 2)
        )
        #expect(node.trust.issuer != nil && node.outbound?.carriers.count == 1 && node.proxy?.noProxy == [".lab.gov"])
    }

    /// An API that is not on loopback must not use plain HTTP.
    @Test func aPublicAPIUsesTLS() throws {
        let invocation = Invocation(
            command: .federationJoin, values: ["--listen-api": "0.0.0.0:8443", "--advertise-mesh": "mesh.lab.gov:443"])
        let addresses = try NodeAddresses(invocation, local: "10.1.0.5")
        #expect(addresses.advertisedAPI == "https://10.1.0.5:8443")
        #expect(addresses.mesh.description == "0.0.0.0:443" && addresses.advertisedMesh?.host == "mesh.lab.gov")
        let node = try load(try file { $0.addresses = addresses })
        #expect(node.tls?.files?.certificateFile.hasSuffix("/node.pem") == true)
        #expect(node.advertise.mesh == "https://mesh.lab.gov:443")
    }

    @Test func theUnitEscapesSpecialCharacters() {
        let unit = SystemdUnit(
            federation: "demo", site: "fourth", node: "n1", folder: JoinFolder("/srv/a b/100%/$HOME/\"x\""))
        let line = unit.render().split(separator: "\n").first { $0.hasPrefix("ExecStart=") }
        #expect(line?.hasSuffix(#"--config "/srv/a b/100%%/$$HOME/\"x\"/node.json5""#) == true)
    }

    @Test(arguments: [("90s", 90), ("30m", 1800), ("24h", 86_400), ("7d", 604_800)] as [(String, Int64)])
    func parsesLifetimes(text: String, seconds: Int64) { #expect(Lifetime.seconds(text) == seconds) }

    @Test(arguments: ["", "h", "0h", "-1h", "1w", "1.5h", "99999999h", "1 h", "h1"])
    func rejectsInvalidLifetimes(text: String) { #expect(Lifetime.seconds(text) == nil) }

    @Test func sharedNames() {
        for name in ["localhost", "127.0.0.1", "::1", "10.1.2.3", "172.31.0.1", "192.168.1.1", "fd00::1"] {
            #expect(SharedNames.contains(name))
        }
        for name in ["mesh.lab.gov", "140.221.1.1", "172.32.0.1", "2620:0:dc0::1"] { #expect(!SharedNames.contains(name)) }
    }
}
