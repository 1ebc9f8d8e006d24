import Base
import FoundationEssentials
import Glibc
import Testing

@testable import Backends
@testable import LocalModels
@testable import OperatingSystem

/// A temporary directory, removed on deinit.
private final class Folder: Sendable {
    let path: String

    init() throws {
        var template = Array("/tmp/meshnode-tokens-XXXXXX".utf8CString)
        path = try #require(mkdtemp(&template).map { String(cString: $0) })
    }

    deinit {
        for name in ["token", "beside"] { unlink("\(path)/\(name)") }
        rmdir(path)
    }

    /// Puts a file in place by renaming, as a careful writer does.
    func put(_ text: String, mode: mode_t = 0o600) {
        let temporary = open("\(path)/beside", O_WRONLY | O_CREAT | O_TRUNC, mode)
        fchmod(temporary, mode)
        _ = Array(text.utf8).withUnsafeBytes { write(temporary, $0.baseAddress, $0.count) }
        close(temporary)
        rename("\(path)/beside", "\(path)/token")
    }
}

@Suite struct TokenFileTests {
    @Test("trims whitespace, and rereads a replaced file")
    func reads() async throws {
        let folder = try Folder()
        let file = TokenFile(path: "\(folder.path)/token")
        folder.put(" the-token\r\n\n")
        #expect(try await file.read(refused: nil).token == "the-token")
        #expect(try file.readNow().token == "the-token")
        // Of the same size.
        folder.put(" the-tokes\r\n\n")
        #expect(try await file.read(refused: nil).token == "the-tokes")
        unlink("\(folder.path)/token")
        await #expect(throws: TokenFailure.self) { try await file.read(refused: nil) }
    }

    @Test(
        "invalid tokens are rejected",
        arguments: ["", " \n", "two words", "two\nlines", "é", String(repeating: "x", count: 16_385)])
    func refuses(text: String) throws {
        let folder = try Folder()
        folder.put(text)
        let failure = #expect(throws: TokenFailure.self) { try TokenFile(path: "\(folder.path)/token").readNow() }
        #expect(failure?.description.contains("holds no token") == true)
    }

    @Test("a file that others may read is refused with advice on how to fix it")
    func exposed() throws {
        let folder = try Folder()
        folder.put("secret-secret", mode: 0o640)
        let failure = #expect(throws: TokenFailure.self) { try TokenFile(path: "\(folder.path)/token").readNow() }
        #expect(failure?.description.contains("chmod 600") == true)
        #expect(failure?.description.contains("secret-secret") == false)
    }
}

@Suite struct TokenCommandTests {
    private final class Lines: Sendable {
        let lines = Locked<[String]>([])
        @Sendable func add(_ line: String) { lines.withLock { $0.append(line) } }
        var all: [String] { lines.withLock { $0 } }
    }

    @Test("a program's output is the token, valid for the configured lifetime")
    func reads() async throws {
        let lines = Lines()
        let command = TokenProgram(
            ["sh", "-c", "echo the-token; echo asked >&2; echo the-token >&2"], lifetimeSeconds: 100, log: lines.add)
        let reading = try await command.read(refused: nil)
        #expect(reading == TokenReading(token: "the-token", renewAfter: 90_000_000_000, expiresAfter: 100_000_000_000))
        #expect(lines.all == ["sh: asked", "sh: (a line that holds the token)"])
    }

    @Test("tokens in a failed program's error output are hidden")
    func failureIsReported() async {
        let lines = Lines()
        let token = String(repeating: "aB3_", count: 12).replacing("_", with: "-")
        let command = TokenProgram(
            ["sh", "-c", "echo no luck >&2; echo got \(token) >&2; exit 1"], lifetimeSeconds: 1, log: lines.add)
        await #expect(throws: TokenFailure.self) { try await command.read(refused: nil) }
        #expect(lines.all == ["sh: no luck", "sh: (a line that holds the token)"])
    }

    @Test("arguments reach the program as they are: there is no shell")
    func noShell() async throws {
        let command = TokenProgram(["echo", "$HOME;*`id`"], lifetimeSeconds: 1) { _ in }
        #expect(try await command.read(refused: nil).token == "$HOME;*`id`")
    }

    @Test("a program sees no secret but those that are named for it")
    func environment() async throws {
        setenv("SITE_CLIENT_SECRET", "of-the-node", 1)
        let arguments = ["sh", "-c", #"echo "${SITE_CLIENT_SECRET-none},${PATH:+path}""#]
        let any = TokenProgram(arguments, lifetimeSeconds: 1) { _ in }
        #expect(try await any.read(refused: nil).token == "none,path")
        let named = TokenProgram(arguments, lifetimeSeconds: 1, secretVariables: ["SITE_CLIENT_SECRET"]) { _ in }
        #expect(try await named.read(refused: nil).token == "of-the-node,path")
        // What starts a model, such as sbatch, hands its environment to the job.
        let job = ["sh", "-c", #"test -z "$SITE_CLIENT_SECRET""#]
        #expect(await ServerDriver.run(job, passing: []) == nil)
        #expect(await ServerDriver.run(job, passing: ["SITE_CLIENT_SECRET"]) != nil)
    }

    @Test(
        "error messages for failing programs",
        arguments: [
            (["sh", "-c", "echo the-token; exit 3"], "sh ended with exit code 3"),
            (["sh", "-c", "kill -9 $$"], "sh ended with signal 9"), (["sh", "-c", ""], "the output of sh holds no token"),
            (["sh", "-c", "echo two words"], "the output of sh holds no token"),
            (["/nonexistent/program"], "/nonexistent/program cannot be started: No such file"),
            (["sh", "-c", "yes"], "sh wrote more than 65536 bytes"),
        ])
    func failures(arguments: [String], message: String) async {
        let command = TokenProgram(arguments, lifetimeSeconds: 1) { _ in }
        let failure = await #expect(throws: TokenFailure.self) { try await command.read(refused: nil) }
        #expect(failure?.description.hasPrefix(message) == true)
        #expect(failure?.description.contains("the-token") == false)
    }

    @Test("a program whose exit status is unknown counts as failed")
    func unknownEnd() {
        // No child of ours either, as far as the kernel tells.
        let fault = #expect(throws: ProgramFault.self) { try ProgramRun.end(of: getpid(), ProgramRun.Limits(), .max) }
        #expect(fault?.isRunning == false && fault?.description.contains("how is not known") == true)
    }

    @Test(
        "a program that times out is killed with its children",
        arguments: ["sleep 1000", "sleep 1000 & exec sleep 1000 >&- 2>&-"])
    func endless(script: String) throws {
        let folder = try Folder()
        let script = "echo $$ > \(folder.path)/token; \(script)"
        let limits = ProgramRun.Limits(seconds: 3)
        let failure = #expect(throws: ProgramRun.Failure.self) { try ProgramRun.run(["sh", "-c", script], limits: limits) }
        #expect(failure?.description == "sh took longer than 3.0 s")
        // The program was reaped. Other tests have children too: only this one is asked for.
        let output = try String(contentsOfFile: "\(folder.path)/token", encoding: .utf8)
        let program = try #require(pid_t(output.trimmingPrefix { $0.isWhitespace }.prefix { $0.isNumber }))
        #expect(kill(program, 0) < 0 && errno == ESRCH)
    }
}
