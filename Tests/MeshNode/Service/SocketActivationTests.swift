import Testing

@testable import Host
@testable import MeshNode

@Suite struct SocketActivationTests {
    private func descriptors(_ count: String, _ names: String?, pid: String = "7") throws(CommandFailure) -> [String:
        [Int32]]
    {
        let environment = ["LISTEN_FDS": count, "LISTEN_PID": pid, "LISTEN_FDNAMES": names]
        return try SocketActivation({ environment[$0] ?? nil }, process: 7).descriptors
    }

    @Test(
        "sockets go by their names and, where they have none of ours, by their order",
        arguments: [
            ("1", "api", ["api": [3]]), ("2", "mesh:api", ["api": [4], "mesh": [3]]),
            ("3", "api:mesh:api", ["api": [3, 5], "mesh": [4]]), ("1", "admin", ["admin": [3]]),
            ("1", nil, ["api": [3]]), ("2", "meshnode.socket:meshnode.socket", ["api": [3], "mesh": [4]]),
            ("3", "", ["api": [3], "mesh": [4], "admin": [5]]), ("0", nil, [:]), ("none", nil, [:]), ("-1", nil, [:]),
        ] as [(String, String?, [String: [Int32]])])
    func assigned(_ count: String, _ names: String?, _ expected: [String: [Int32]]) throws {
        #expect(try descriptors(count, names) == expected)
    }

    @Test(
        "a socket that nobody would serve is refused",
        arguments: [("2", "api:metrics"), ("2", "api"), ("4", nil), ("65", nil)] as [(String, String?)])
    func refused(_ count: String, _ names: String?) {
        #expect { try descriptors(count, names) } throws: { ($0 as? CommandFailure)?.exitCode == 2 }
    }

    @Test func whatWasMeantForAnotherProcessIsLeftAlone() throws {
        #expect(try descriptors("2", "api:mesh", pid: "8") == [:])
    }
}
