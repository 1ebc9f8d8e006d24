import Base
import FoundationEssentials
import Glibc
import Testing

@testable import OperatingSystem

@Suite struct ChildProcessTests {
    /// The output of a shell that prints a secret variable.
    private func output(passing: [String]) throws -> String {
        let file = FileManager.default.temporaryDirectory.path + "/child-\(UInt64.random(in: 0 ... .max))"
        defer { try? FileManager.default.removeItem(atPath: file) }
        let child = try ChildProcess.start(
            "a shell", "/bin/sh", ["-c", #"echo "${CHILD_SECRET-none},${PATH:+path}""#], passing: passing, output: file)
        var status: Int32 = 0
        while waitpid(child.pid, &status, 0) < 0, errno == EINTR {}
        return try String(contentsOfFile: file, encoding: .utf8)
    }

    @Test func aChildSeesOnlyTheSecretsPassedToIt() throws {
        setenv("CHILD_SECRET", "of-the-parent", 1)
        #expect(try output(passing: []) == "none,path\n")
        #expect(try output(passing: ["CHILD_SECRET"]) == "of-the-parent,path\n")
    }
}
