import Base
import CLinux
import Configuration
import Glibc
import Globus
import Logins
import OperatingSystem
import Transport
import Trust

/// A public (secretless) OAuth client of Globus Auth, used for the duration of one command (RFC 8252).
package struct AuthorizationServer: Sendable {
    /// Scheme, host and port.
    let origin: String
    let clientID: String

    /// Why a token request failed.
    package enum Failure: Error, Equatable {
        /// The server rejected the request: the code or token is used up, revoked or invalid.
        case refused(String)
        /// There was no response, or a temporary error.
        case unavailable(String)

        var text: String {
            switch self {
            case .refused(let text), .unavailable(let text): text
            }
        }

        init(_ error: ServiceError) {
            self = error.isTransient ? .unavailable(error.message) : .refused(error.message)
        }
    }

    /// The page that displays the authorization code for the user to copy.
    var codePageURL: String { "\(origin)/v2/web/auth-code" }

    /// The URL that the user opens to log in.
    func authorizationURL(
        scopes: [String], redirect: String, state: String, verifier: String, forcesLogin: Bool, policies: [String] = []
    ) -> String {
        var options = LoginOptions()
        options.offline = true
        options.requiredPolicies = policies
        if forcesLogin { options.prompt = "login" }
        return login(scopes, redirect).authorizationURL(
            state: state, challenge: LoginChallenge.challenge(verifier), options: options)
    }

    /// Exchanges an authorization code for tokens, keyed by resource server.
    func exchange(code: String, redirect: String, verifier: String, now: Int64) throws(Failure) -> [String: StoredToken] {
        let login = login([], redirect)
        let tokens = try Self.perform { () async throws(ServiceError) in
            try await login.exchange(code: code, verifier: verifier)
        }
        return StoredToken.byServer(tokens, now: now)
    }

    /// Exchanges a refresh token for new tokens, keyed by resource server.
    func refresh(_ token: String, now: Int64) throws(Failure) -> [String: StoredToken] {
        let login = login([], codePageURL)
        let tokens = try Self.perform { () async throws(ServiceError) in try await login.refresh(token) }
        return StoredToken.byServer(tokens, now: now)
    }

    func revoke(_ token: String) throws(Failure) {
        let login = login([], codePageURL)
        try Self.perform { () async throws(ServiceError) in try await login.revoke(token) }
    }

    private func login(_ scopes: [String], _ redirect: String) -> NativeLogin {
        NativeLogin(
            clientID: clientID, scopes: scopes, redirectURI: redirect, services: GlobusServices(everythingAt: origin),
            web: BlockingHTTP.client(for: origin))
    }

    static func perform<Value: Sendable>(
        _ work: @escaping @Sendable () async throws(ServiceError) -> Value
    ) throws(Failure) -> Value {
        do throws(ServiceError) {
            return try Blocking.run(work)
        } catch { throw Failure(error) }
    }
}

extension StoredToken {
    /// Converts freshly issued tokens, keyed by resource server.
    fileprivate static func byServer(_ tokens: [IssuedToken], now: Int64) -> [String: StoredToken] {
        tokens.reduce(into: [:]) { byServer, token in
            byServer[token.resourceServer] = StoredToken(
                accessToken: token.accessToken, refreshToken: token.refreshToken, scope: token.scope,
                expires: now + Int64(clamping: token.expiresInSeconds))
        }
    }
}

extension FederationLogin {
    package func refresh(_ token: String, now: Int64) throws(AuthorizationServer.Failure) -> [String: StoredToken] {
        if let issuer { return try IssuerClient(self, name: issuer).refresh(token, now: now) }
        return try AuthorizationServer(origin: authorizationServer, clientID: clientID).refresh(token, now: now)
    }

    func revoke(_ token: String) throws(AuthorizationServer.Failure) {
        if let issuer { return try IssuerClient(self, name: issuer).revoke(token) }
        try AuthorizationServer(origin: authorizationServer, clientID: clientID).revoke(token)
    }
}

enum Browser {
    /// Whether a browser can be used interactively: there is a terminal, a display and `xdg-open`.
    static var isAvailable: Bool {
        guard isatty(0) == 1, isatty(1) == 1, opener != nil else { return false }
        return Environment.value("DISPLAY") != nil || Environment.value("WAYLAND_DISPLAY") != nil
    }

    private static var opener: String? {
        let folders = (Environment.value("PATH") ?? "").split(separator: ":")
        return folders.map { "\($0)/xdg-open" }.first { $0.hasPrefix("/") && access($0, X_OK) == 0 }
    }

    /// Opens a URL. Returns false if the opener cannot be started.
    static func open(_ url: String) -> Bool {
        guard let opener else { return false }
        return (try? ChildProcess.start("a browser", opener, [url], output: "/dev/null")) != nil
    }
}

/// The authorization response, delivered through the user's browser (RFC 6749 §4.1.2).
enum Redirect: Equatable, Sendable {
    case code(String)
    case refused(String)
    /// The response belongs to another login, or is invalid.
    case invalid

    /// Maximum length of an authorization code, in bytes.
    static let maxCodeBytes = 2048
    /// Maximum length of a pasted line, in bytes.
    static let maxPastedBytes = 8192

    /// Reads `code=…&state=…`.
    static func read(query: some StringProtocol, state: String) -> Redirect {
        var fields: [String: String] = [:]
        for pair in query.split(separator: "&").prefix(32) {
            let parts = pair.split(separator: "=", maxSplits: 1, omittingEmptySubsequences: false)
            guard parts.count == 2, let value = decodePercent(parts[1].utf8, plusIsSpace: true) else { continue }
            fields[String(parts[0])] = value
        }
        guard let receivedState = fields["state"], constantTimeEqual(Array(receivedState.utf8), Array(state.utf8)) else {
            return .invalid
        }
        if let code = fields["code"], isCode(code) { return .code(code) }
        let words = [fields["error"], fields["error_description"]].compactMap { $0 }.map { Quoting.cut($0) }
        return words.isEmpty ? .invalid : .refused(words.joined(separator: ": "))
    }

    /// Reads what a user pastes: the code, or the whole address of the page that showed it.
    static func read(pasted text: String, state: String) -> Redirect {
        if text.hasPrefix("http://") || text.hasPrefix("https://"), let mark = text.firstIndex(of: "?") {
            return read(query: text[text.index(after: mark)...].prefix { $0 != "#" }, state: state)
        }
        return isCode(text) ? .code(text) : .invalid
    }

    private static func isCode(_ text: String) -> Bool {
        !text.isEmpty && text.utf8.count <= maxCodeBytes && Names.isVisible(text)
    }
}

/// Waits on 127.0.0.1 for the browser's redirect after login (RFC 8252 §7.3).
///
/// Any local process can connect, so requests without this login's `state` are rejected and ignored.
struct LoopbackReceiver: ~Copyable {
    private let descriptor: Int32
    /// The address that the browser is sent to.
    let redirect: String

    /// How long the user has to log in, in seconds.
    static let loginTimeoutSeconds = 600
    /// Time and size limits for one connection.
    static let connectionTimeoutSeconds = 5
    static let maxRequestBytes = 16 << 10

    /// - Parameter port: 0 for any free port.
    init(port: UInt16 = 0) throws(CommandFailure) {
        let newSocket = socket(AF_INET, Int32(SOCK_STREAM.rawValue) | Int32(SOCK_CLOEXEC.rawValue), 0)
        var address = IPv4SocketAddress([127, 0, 0, 1], port: port)
        _ = mesh_setsockopt(newSocket, SOL_SOCKET, SO_REUSEADDR, 1)
        let isListening = address.withPointer { pointer, length in
            newSocket >= 0 && bind(newSocket, pointer, length) == 0 && listen(newSocket, 8) == 0
                && getsockname(newSocket, pointer, &length) == 0
        }
        descriptor = newSocket
        redirect = "http://127.0.0.1:\(address.port)"
        guard isListening else {
            throw CommandFailure(
                exitCode: 1, message: "cannot listen on 127.0.0.1:\(port): \(String(cString: strerror(errno)))")
        }
    }

    deinit { close(descriptor) }

    /// Waits for the redirect and returns its authorization code.
    ///
    /// - Throws: if the user refuses, or does not log in within `loginTimeoutSeconds`.
    func code(state: String) throws(CommandFailure) -> String {
        let deadline = mesh_monotonic_ns() + UInt64(Self.loginTimeoutSeconds) * 1_000_000_000
        while waitUntilReadable(descriptor, until: deadline) {
            let connection = accept(descriptor, nil, nil)
            guard connection >= 0 else { continue }
            defer { close(connection) }
            switch read(connection, state: state) {
            case .code(let code):
                respond(connection, "200 OK", "You are logged in. You can close this page.")
                return code
            case .refused(let reason):
                respond(connection, "200 OK", "The login was refused. You can close this page.")
                throw CommandFailure(exitCode: 1, message: "the login was refused: \(reason)")
            case .invalid:
                respond(connection, "400 Bad Request", "This request does not belong to the pending login.")
            }
        }
        throw CommandFailure(exitCode: 1, message: "no login was completed within \(Self.loginTimeoutSeconds / 60) minutes")
    }

    private func read(_ connection: Int32, state: String) -> Redirect {
        let deadline = mesh_monotonic_ns() + UInt64(Self.connectionTimeoutSeconds) * 1_000_000_000
        var bytes: [UInt8] = []
        var chunk = [UInt8](repeating: 0, count: 4096)
        while !bytes.contains(UInt8(ascii: "\n")) {
            guard bytes.count < Self.maxRequestBytes, waitUntilReadable(connection, until: deadline) else { return .invalid }
            let count = recv(connection, &chunk, chunk.count, 0)
            guard count > 0 else { return .invalid }
            bytes += chunk[..<count]
        }
        let words = bytes.prefix { $0 != UInt8(ascii: "\n") }.split(separator: UInt8(ascii: " "))
        guard words.count == 3, words[0].elementsEqual("GET".utf8) else { return .invalid }
        let target = String(decoding: words[1], as: UTF8.self)
        return target.hasPrefix("/?") ? .read(query: target.dropFirst(2), state: state) : .invalid
    }

    private func respond(_ connection: Int32, _ status: String, _ text: String) {
        let head = "HTTP/1.1 \(status)\r\nContent-Type: text/plain; charset=utf-8\r\nContent-Length: \(text.utf8.count)\r\n"
        let bytes = Array("\(head)Cache-Control: no-store\r\nConnection: close\r\n\r\n\(text)".utf8)
        // The response fits into any socket buffer, and errors do not matter if the client has gone.
        _ = send(connection, bytes, bytes.count, Int32(MSG_NOSIGNAL))
        shutdown(connection, Int32(SHUT_WR))
        // Unread bytes would make the kernel reset the connection before the browser has read the page.
        var rest = [UInt8](repeating: 0, count: 4096)
        _ = recv(connection, &rest, rest.count, Int32(MSG_DONTWAIT))
    }

    private func waitUntilReadable(_ descriptor: Int32, until deadline: UInt64) -> Bool {
        while true {
            let now = mesh_monotonic_ns()
            guard now < deadline else { return false }
            var entry = pollfd(fd: descriptor, events: Int16(POLLIN), revents: 0)
            let ready = poll(&entry, 1, Int32(min((deadline - now) / 1_000_000 + 1, 60_000)))
            if ready > 0 { return true }
            if ready < 0 && errno != EINTR { return false }
        }
    }
}
