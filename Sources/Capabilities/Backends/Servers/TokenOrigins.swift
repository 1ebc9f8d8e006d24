import Base
import CLinux
import Glibc
import Globus
import LocalModels
import Logins
import OperatingSystem
import Transport
import Trust

/// Validates bearer tokens: visible ASCII only (RFC 6750 §2.1 is stricter), so that a token cannot terminate its header field.
enum BearerToken {
    /// Maximum size of a token, in bytes.
    static let maxBytes = 16 << 10

    /// Extracts the token from a file's content or a program's output.
    static func trimmed(_ bytes: [UInt8], from source: String) throws(TokenFailure) -> String {
        let token: String
        do { token = SecretText.token(in: try TextDecoder.text(of: bytes)) } catch {
            throw TokenFailure("\(source) holds no token: \(error)")
        }
        guard !token.isEmpty else { throw TokenFailure("\(source) holds no token: it is empty") }
        return try checked(token, from: source)
    }

    static func checked(_ token: String, from source: String) throws(TokenFailure) -> String {
        guard !token.isEmpty, token.utf8.count <= maxBytes, token.utf8.allSatisfy({ $0 > 0x20 && $0 < 0x7F }) else {
            throw TokenFailure(
                "\(source) holds no token: expected visible ASCII on one line, at most \(maxBytes) bytes")
        }
        return token
    }
}

/// A file that contains the token; reloaded when it is replaced or changed. Like every secret file, it must be accessible only to its owner (mode
/// 0600).
package final class TokenFile: TokenOrigin {
    /// Interval between checks of the file, in nanoseconds.
    static let checkInterval: UInt64 = 1_000_000_000

    /// No pause is needed, because a check is cheap.
    package let refusalPause: UInt64 = 0
    private let path: String
    private let cached = Locked<(stamp: FileStamp, token: String)?>(nil)

    package init(path: String) { self.path = path }

    package func read(refused: String?) async throws(TokenFailure) -> TokenReading {
        // A read from a network file system may block.
        try await runBlocking { () throws(TokenFailure) in try self.readNow() }
    }

    /// Reads on the calling thread; used at startup.
    package func readNow() throws(TokenFailure) -> TokenReading {
        guard let stamp = FileStamp(path) else {
            throw TokenFailure("\(path) cannot be read: \(String(cString: strerror(mesh_errno())))")
        }
        if let token = cached.withLock({ $0?.stamp == stamp ? $0?.token : nil }) { return Self.reading(token) }
        let bytes: [UInt8]
        do throws(TrustError) {
            bytes = try SecretFile.read(path)
        } catch { throw TokenFailure("\(error)") }
        let token = try BearerToken.trimmed(bytes, from: path)
        cached.withLock { $0 = (stamp, token) }
        return Self.reading(token)
    }

    private static func reading(_ token: String) -> TokenReading {
        TokenReading(token: token, renewAfter: checkInterval)
    }
}

/// A program that writes the token to standard output. It runs without a shell, within limits, and again when the token expires.
final class TokenProgram: TokenOrigin {
    let refusalPause: UInt64 = 10_000_000_000
    private let arguments: [String]
    private let secretVariables: [String]
    private let lifetimeSeconds: Double
    private let log: @Sendable (String) -> Void

    /// - Parameters:
    ///   - arguments: The program and its arguments; a name without a slash is searched for in PATH.
    ///   - lifetimeSeconds: The lifetime of a token.
    ///   - secretVariables: Environment variables to pass on even though they contain secrets.
    ///   - log: Receives the program's standard error, line by line.
    init(
        _ arguments: [String], lifetimeSeconds: Double, secretVariables: [String] = [],
        log: @escaping @Sendable (String) -> Void
    ) {
        self.arguments = arguments
        self.secretVariables = secretVariables
        self.lifetimeSeconds = lifetimeSeconds
        self.log = log
    }

    func read(refused: String?) async throws(TokenFailure) -> TokenReading {
        let output = try await runBlocking { () throws(TokenFailure) in
            do throws(ProgramRun.Failure) {
                return try ProgramRun.run(self.arguments, passing: self.secretVariables, limits: ProgramRun.Limits())
            } catch { throw TokenFailure(error.description) }
        }
        let program = arguments.first ?? ""
        let errorOutput = String(decoding: output.errors, as: UTF8.self)
        guard output.status == 0 else {
            logErrorOutput(errorOutput, hiding: output.text)
            throw TokenFailure("\(program) ended with \(output.ending)")
        }
        let token = try BearerToken.trimmed(output.text, from: "the output of \(program)")
        logErrorOutput(errorOutput, hiding: Array(token.utf8))
        let lifetime = UInt64(lifetimeSeconds * 1e9)
        // Renew a tenth of the lifetime early, so that no request has to wait for the next token.
        return TokenReading(token: token, renewAfter: lifetime - lifetime / 10, expiresAfter: lifetime)
    }

    /// Whether a word has the length and alphabet of a token. Such words are hidden, because a failed program leaves no token to compare with.
    private static func mayBeToken(_ word: Substring) -> Bool {
        word.utf8.count >= 32
            && word.utf8.allSatisfy { byte in
                (UInt8(ascii: "a")...UInt8(ascii: "z")).contains(byte | 0x20) || (48...57).contains(byte)
                    || "-._~+=".utf8.contains(byte)
            }
    }

    /// Logs the program's standard error, hiding lines that may contain the token.
    private func logErrorOutput(_ errorOutput: String, hiding secret: [UInt8]) {
        let words = String(decoding: secret, as: UTF8.self).split(whereSeparator: \.isWhitespace).filter {
            $0.utf8.count >= 8
        }
        for line in errorOutput.split(separator: "\n").prefix(20) {
            let holdsSecret =
                words.contains { line.contains($0) } || line.split(separator: " ").contains(where: Self.mayBeToken)
            log("\(arguments.first ?? ""): \(holdsSecret ? "(a line that holds the token)" : String(line.prefix(500)))")
        }
    }
}

/// A token that Globus Auth issues for this site's own client credentials, renewed before it expires.
final class IssuedToken: TokenOrigin {
    let refusalPause: UInt64 = 30_000_000_000
    /// Interval between checks of the cached `ClientToken`, which renews itself, in nanoseconds.
    static let checkInterval: UInt64 = 1_000_000_000
    /// After this many nanoseconds without a check, the token is checked before it is used.
    static let maxUncheckedInterval: UInt64 = 60_000_000_000

    private let token: ClientToken

    init(_ token: ClientToken) { self.token = token }

    func read(refused: String?) async throws(TokenFailure) -> TokenReading {
        if let refused { token.drop(refused) }
        do throws(ServiceError) {
            return TokenReading(
                token: try await token.token(), renewAfter: Self.checkInterval, expiresAfter: Self.maxUncheckedInterval)
        } catch {
            if error.name == "invalid_client" {
                throw TokenFailure("Globus Auth rejected the client id or secret of this site's account")
            }
            throw TokenFailure("\(error)")
        }
    }
}

/// Runs blocking work on a thread of its own.
private func runBlocking<Value: Sendable>(_ work: @escaping @Sendable () throws(TokenFailure) -> Value)
    async throws(TokenFailure) -> Value
{
    guard let result = await onThread({ Result(catching: work) }) else { throw .noThread }
    return try result.get()
}
