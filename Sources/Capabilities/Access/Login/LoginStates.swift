import API
import Base
import Gossip
import Trust

/// Pending logins. Each is bound to one browser by a cookie, is single-use and expires after ten minutes.
///
/// Nothing is stored until the browser returns, since anyone can start any number of logins. The state holds its expiry and a MAC under a
/// key of the process, or of the site's replicas; the cookie and the PKCE verifier are derived from it.
final class LoginStates: Sendable {
    /// The values that start a login.
    struct PendingLogin: Sendable {
        /// Sent to the identity provider and returned in the callback.
        let state: String
        /// The secret in the browser's cookie.
        let browser: String
        let verifier: String
    }

    /// Where a login ends. The state says so in its first byte.
    enum Destination: UInt8 {
        case keyForm, userPage

        /// Reads a state without checking it.
        init(ofState state: String) {
            self = Base64.decodeURL(String(state.prefix(4)))?.first.flatMap(Self.init) ?? .keyForm
        }

        var cookie: String { self == .keyForm ? "meshnode_login" : "meshnode_page_login" }
    }

    private struct Ticket {
        let identity: UserIdentity
        let browser: SHA256Digest
        let expiresAt: UInt64
    }

    /// The default provider.
    static let globus = "globus"
    static let lifetimeSeconds: UInt64 = 600
    /// Maximum number of logged-in users about to create a key. The oldest is evicted.
    static let maxTickets = 4096
    /// Maximum number of states remembered as used. The oldest is evicted; its cookie could then be used again, but only with a new code from the
    /// identity provider.
    static let maxUsedStates = 4096

    private let key: [UInt8]
    private let tickets = Locked(BoundedMap<Ticket>(capacity: maxTickets))
    private let used = Locked(BoundedMap<Void>(capacity: maxUsedStates))

    init(key: [UInt8] = Random.bytes(32)) { self.key = key }

    /// - Parameter issuer: the provider's name; the state is valid for no other.
    func begin(issuer: String = globus, for destination: Destination = .keyForm, nowSeconds: UInt64) -> PendingLogin {
        let end = nowSeconds + Self.lifetimeSeconds
        let content =
            [destination.rawValue] + withUnsafeBytes(of: end.bigEndian) { Array($0) } + Random.bytes(Self.nonceBytes)
        let state = Base64.encodeURL(content + mac("state \(issuer)", content))
        return PendingLogin(state: state, browser: browserSecret(of: state), verifier: secret("verifier", state))
    }

    /// What the cookie of the browser that began a login has.
    func browserSecret(of state: String) -> String { secret("browser", state) }

    /// A browser may log in from several tabs at once, so its cookie has the secrets of its latest logins.
    private static let maxLoginsPerBrowser = 4

    static func adding(_ secret: String, to cookie: String?) -> String {
        ([secret] + secrets(in: cookie ?? "")).prefix(maxLoginsPerBrowser).joined(separator: ".")
    }

    private static func secrets(in cookie: String) -> [String] {
        cookie.split(separator: ".").prefix(maxLoginsPerBrowser).map(String.init).filter {
            Base64.decodeURL($0) != nil
        }
    }

    /// Consumes a state, whatever the outcome.
    ///
    /// - Returns: the verifier; nil unless the state belongs to this browser, is unused and has not expired.
    func redeem(_ state: String, browser: String, issuer: String = globus, nowSeconds: UInt64) -> String? {
        guard state.utf8.count <= Self.stateBytes * 2, let bytes = Base64.decodeURL(state),
            bytes.count == Self.stateBytes
        else { return nil }
        let content = Array(bytes.dropLast(32))
        guard constantTimeEqual(Array(bytes.suffix(32)), mac("state \(issuer)", content)) else { return nil }
        let end = content.dropFirst().prefix(8).reduce(UInt64(0)) { $0 << 8 | UInt64($1) }
        guard nowSeconds < end, used.withLock({ $0.put(SHA256Digest.of(state), ()) }),
            Self.secrets(in: browser).contains(where: {
                constantTimeEqual(Array($0.utf8), Array(browserSecret(of: state).utf8))
            })
        else { return nil }
        return secret("verifier", state)
    }

    /// Issues a ticket that lets a logged-in user create a key, or get the page's token.
    ///
    /// - Returns: the ticket's unguessable ID.
    func issueTicket(_ identity: UserIdentity, browser: String, nowSeconds: UInt64) -> String {
        let name = Random.token()
        let ticket = Ticket(
            identity: identity, browser: SHA256Digest.of(browser), expiresAt: nowSeconds + Self.lifetimeSeconds)
        tickets.withLock { _ = $0.put(SHA256Digest.of(name), ticket) }
        return name
    }

    /// Consumes a ticket, whatever the outcome. Returns nil unless it belongs to this browser and has not expired.
    func redeemTicket(_ name: String, browser: String, nowSeconds: UInt64) -> UserIdentity? {
        let ticket = tickets.withLock { $0.remove(SHA256Digest.of(name)) }
        guard let ticket, ticket.expiresAt > nowSeconds,
            browser.split(separator: ".").contains(where: { ticket.browser == SHA256Digest.of(String($0)) })
        else { return nil }
        return ticket.identity
    }

    private static let nonceBytes = 16
    private static let stateBytes = 1 + 8 + nonceBytes + 32

    private func mac(_ purpose: String, _ content: [UInt8]) -> [UInt8] {
        Digest.hmac(Array(purpose.utf8) + [0] + content, key: key)
    }

    private func secret(_ purpose: String, _ state: String) -> String {
        Base64.encodeURL(mac(purpose, Array(state.utf8)))
    }
}

/// A bounded map that evicts its oldest entry.
private struct BoundedMap<Value> {
    let capacity: Int
    private var entries: [SHA256Digest: (number: Int, value: Value)] = [:]
    /// A ring of the keys in insertion order.
    private var order: [SHA256Digest] = []
    private var added = 0

    init(capacity: Int) { self.capacity = capacity }

    /// - Returns: false if the key is already present.
    mutating func put(_ name: SHA256Digest, _ value: Value) -> Bool {
        guard entries[name] == nil else { return false }
        let slot = added % capacity
        if order.count < capacity {
            order.append(name)
        } else {
            // Skip an entry that has since been removed or inserted again.
            if entries[order[slot]]?.number == added - capacity { entries[order[slot]] = nil }
            order[slot] = name
        }
        entries[name] = (added, value)
        added += 1
        return true
    }

    mutating func remove(_ name: SHA256Digest) -> Value? { entries.removeValue(forKey: name)?.value }
}
