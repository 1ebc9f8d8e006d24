import Routing
public import Transport

/// Asks in turn who knows a token: the configuration, the API keys, the identity providers.
public final class AuthenticationChain: Authenticator {
    let tokens: Snapshot<StaticTokens>
    private let keys: KeyStore?
    private let users: LoggedInUsers?

    public init(tokens: StaticTokens, keys: KeyStore? = nil, users: LoggedInUsers? = nil) {
        self.tokens = Snapshot(tokens)
        self.keys = keys
        self.users = users
    }

    /// Knows other tokens of the configuration from now on.
    public func replaceTokens(with tokens: StaticTokens) { self.tokens.replace(with: tokens) }

    public func identify(
        _ token: UnsafeRawBufferPointer, nowSeconds: UInt64, client: () -> SocketAddress?
    ) async -> Authentication {
        if let caller = tokens.current.caller(token) { return .caller(caller) }
        if let keys {
            let found = keys.identify(token, nowSeconds: nowSeconds)
            guard case .unknown = found else { return found }
        }
        guard let users else { return .unknown }
        // Copied before anything is waited for: the connection's buffer may move meanwhile.
        return await users.identify(Array(token), from: client()?.clientName, nowSeconds: nowSeconds, keys: keys)
    }
}

extension SocketAddress {
    /// One name for all addresses that one client surely has: of IPv6 the network of 64 bits.
    var clientName: String {
        guard bytes.count == 16 else { return host }
        let isMapped = bytes.prefix(10).allSatisfy { $0 == 0 } && bytes[10] == 0xff && bytes[11] == 0xff
        if isMapped { return SocketAddress(bytes: Array(bytes.suffix(4)), port: 0).host }
        return SocketAddress(bytes: bytes.prefix(8) + [UInt8](repeating: 0, count: 8), port: 0).host
    }
}
