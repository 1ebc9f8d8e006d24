import Base
import Configuration
import FoundationEssentials
import Glibc
import OperatingSystem
import Trust

/// The user's token file, `${XDG_CONFIG_HOME:-~/.config}/meshnode/tokens.json`. It is readable only by its owner, replaced atomically, and
/// changed by one command at a time.
package struct TokenStore: Sendable {
    package let directory: String

    var path: String { "\(directory)/tokens.json" }
    private var lockPath: String { "\(directory)/tokens.lock" }

    /// How long to wait for the lock, in seconds. Longer than a request to Globus Auth takes.
    static let lockTimeoutSeconds = 60

    init(directory: String) { self.directory = directory }

    /// Locates the user's store.
    ///
    /// - Parameter variables: looks up an environment variable.
    init(variables: (String) -> String?) throws(CommandFailure) {
        // A relative path is to be ignored (XDG Base Directory Specification).
        if let base = variables("XDG_CONFIG_HOME"), base.hasPrefix("/") {
            self.init(directory: "\(base)/meshnode")
        } else if let home = variables("HOME"), home.hasPrefix("/") {
            self.init(directory: "\(home)/.config/meshnode")
        } else {
            throw CommandFailure(
                exitCode: 1,
                message: "neither HOME nor XDG_CONFIG_HOME is set to an absolute path: cannot locate the token file")
        }
    }

    /// The user's store, located from this process's environment.
    package static func forCurrentUser() throws(CommandFailure) -> TokenStore {
        try TokenStore(variables: Environment.value)
    }

    /// Reads the stored logins, which are empty if there is no file.
    ///
    /// - Throws: if the file is readable by others, owned by another user, or damaged.
    package func read() throws(CommandFailure) -> StoredLogins {
        var status = stat()
        if lstat(path, &status) != 0, errno == ENOENT || errno == ENOTDIR { return StoredLogins() }
        let bytes = try orFail { try SecretFile.readOwnedByCurrentUser(path) }
        struct Head: Decodable { var version: Int }
        if let head = JSONCoding.decode(Head.self, bytes), head.version > StoredLogins.currentVersion {
            throw CommandFailure(exitCode: 1, message: "\(path) was written by a newer meshnode than this one")
        }
        guard let logins = JSONCoding.decode(StoredLogins.self, bytes) else {
            throw CommandFailure(
                exitCode: 1, message: "\(path) is damaged; delete it and log in again: rm \(path) && meshnode login")
        }
        return logins
    }

    /// Updates the stored logins under a lock. A concurrent command waits, and then sees this update.
    func update<Value>(_ change: (inout StoredLogins) throws(CommandFailure) -> Value) throws(CommandFailure) -> Value {
        try orFail { try SecretFile.makeDirectory(directory) }
        return try FileLock.holding(lockPath, seconds: Self.lockTimeoutSeconds) { () throws(CommandFailure) -> Value in
            let before = try read()
            var logins = before
            let value = try change(&logins)
            if logins != before { try write(logins) }
            return value
        }
    }

    private func write(_ logins: StoredLogins) throws(CommandFailure) {
        guard !logins.federations.isEmpty else {
            guard unlink(path) == 0 || errno == ENOENT else {
                throw CommandFailure(exitCode: 1, message: "cannot delete \(path): \(String(cString: strerror(errno)))")
            }
            return
        }
        let encoder = JSONEncoder()
        encoder.outputFormatting = [.prettyPrinted, .sortedKeys, .withoutEscapingSlashes]
        guard let data = try? encoder.encode(logins) else {
            throw CommandFailure(exitCode: 1, message: "the tokens cannot be written as JSON")
        }
        try orFail { try SecretFile.write(path, Array(data) + [UInt8(ascii: "\n")]) }
    }
}

/// Everything that `meshnode login` stores: one login per federation.
package struct StoredLogins: Codable, Equatable, Sendable {
    static let currentVersion = 1

    var version = currentVersion
    /// The logins by federation name.
    package var federations: [String: FederationLogin] = [:]
}

/// A login at one federation.
package struct FederationLogin: Codable, Equatable, Sendable {
    /// The node used to log in, as the user typed it.
    package var node: String
    /// The site of that node.
    var site: String
    var authorizationServer: String
    var clientID: String
    var sites: [SiteScope]
    /// Tokens by resource server. Globus Auth issues one for each.
    var tokens: [String: StoredToken]
    /// The name of the OpenID provider at `authorizationServer`; nil for Globus.
    var issuer: String?
}

/// An access token and its refresh token.
package struct StoredToken: Codable, Equatable, Sendable {
    package var accessToken: String
    package var refreshToken: String?
    /// Space-separated scopes (RFC 6749 §3.3).
    var scope: String
    /// Expiry time, in seconds since 1970.
    package var expires: Int64
    /// The token's total lifetime. A short-lived token is renewed in the last third of it.
    var lifeSeconds: Int64?

    /// A token is renewed when fewer than this many seconds remain.
    static let renewalSeconds: Int64 = 600

    func needsRenewal(now: Int64) -> Bool { expires - now < min(Self.renewalSeconds, (lifeSeconds ?? .max) / 3) }
    package func isValid(now: Int64) -> Bool { expires > now }
    func covers(_ required: String) -> Bool { scope.split(separator: " ").contains { $0 == required } }
}

extension FederationLogin {
    /// The site that a node belongs to. This uses only what the federation's nodes reported at login, not what the node says about itself: it
    /// could claim another site's scope to obtain that site's tokens.
    func site(of node: String) -> SiteScope? {
        guard let origin = WebAddress(node)?.origin else { return nil }
        return sites.first { $0.apis.contains { WebAddress($0)?.origin == origin } }
    }

    /// The site of the node used to log in.
    var homeSite: SiteScope? { site(of: node) ?? sites.first { $0.site == site } }

    /// The resource server whose token has a scope.
    func resourceServer(for scope: String) -> String? {
        tokens.filter { $0.value.covers(scope) }.map(\.key).min()
    }

    /// The sites for which there is no token.
    var sitesWithoutToken: [String] { sites.filter { resourceServer(for: $0.scope) == nil }.map(\.site) }
}

/// The login and site whose token is needed.
package struct LoginChoice: Equatable, Sendable {
    var federation: String
    package var login: FederationLogin
    var site: SiteScope
}

extension StoredLogins {
    /// Finds the login for a node or a federation, or else the only login.
    ///
    /// - Returns: nil for a node that no login knows.
    /// - Throws: if there is no login, or the choice is ambiguous.
    package func choose(node: String?, federation: String?) throws(CommandFailure) -> LoginChoice? {
        guard !federations.isEmpty else {
            throw CommandFailure(exitCode: 1, message: "not logged in; run: meshnode login --node \(node ?? "URL")")
        }
        var candidates = federations.sorted { $0.key < $1.key }
        if let federation {
            candidates = candidates.filter { $0.key == federation }
            guard !candidates.isEmpty else {
                let known = federations.keys.sorted().map { Quoting.cut($0) }.joined(separator: ", ")
                throw CommandFailure(
                    exitCode: 1,
                    message: "not logged in at federation \(Quoting.excerpt(federation)); logged in at: \(known)")
            }
        }
        if let node {
            return candidates.compactMap { name, login in
                login.site(of: node).map { LoginChoice(federation: name, login: login, site: $0) }
            }.first
        }
        guard candidates.count == 1, let (name, login) = candidates.first else {
            let known = candidates.map { Quoting.cut($0.key) }.joined(separator: ", ")
            throw CommandFailure(
                exitCode: 1, message: "logged in at several federations (\(known)): choose one with --node or --federation")
        }
        guard let site = login.homeSite else {
            throw CommandFailure(
                exitCode: 1,
                message: "the login at \(Quoting.cut(name)) knows no site; run: meshnode login --force --node \(login.node)")
        }
        return LoginChoice(federation: name, login: login, site: site)
    }
}

extension Lifetime {
    static func validity(of token: StoredToken, now: Int64) -> String {
        "valid for \(text(seconds: token.expires - now)), until \(Timestamp.text(seconds: token.expires))"
    }
}
