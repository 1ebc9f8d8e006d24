import Base

/// An HTTP CONNECT proxy (RFC 9110 §9.3.6), with its credentials and bypass list.
public final class HTTPProxy: Sendable {
    public let address: HostAndPort
    /// Credentials for Basic authentication (RFC 7617); nil: none.
    public let credentials: Credentials?
    /// Hosts that are reached without the proxy.
    public let bypass: [Bypass]

    public struct Credentials: Sendable, Equatable {
        public let user: String
        public let password: String

        public init(user: String, password: String) {
            self.user = user
            self.password = password
        }
    }

    public init(address: HostAndPort, credentials: Credentials? = nil, bypass: [Bypass] = Bypass.loopback) {
        self.address = address
        self.credentials = credentials
        self.bypass = bypass
    }

    /// The proxy's URL without credentials, for error messages.
    public var name: String { "http://\(address)" }

    /// How to reach a host: through this proxy or directly.
    public func dialPath(to host: String) -> DialPath { covers(host) ? .proxy(self) : .direct }

    /// Whether connections to a host name or address use the proxy. Names are not resolved.
    public func covers(_ host: String) -> Bool { !bypass.contains { $0.matches(host) } }

    /// The value of `Proxy-Authorization`.
    var authorization: String? {
        credentials.map { "Basic \(Base64.encode(Array("\($0.user):\($0.password)".utf8)))" }
    }

    /// A pattern for hosts that bypass the proxy.
    public enum Bypass: Sendable, Hashable {
        /// An exact host name or address.
        case host(String)
        /// A domain suffix, starting with a dot.
        case domain(String)
        /// A CIDR block.
        case block(bytes: [UInt8], prefixBits: Int)

        /// The local machine.
        public static let loopback: [Bypass] = [
            .block(bytes: [127, 0, 0, 0], prefixBits: 8), .host("::1"), .host("localhost"),
        ]

        /// Reads `host`, `.domain`, `10.0.0.0/8` or an address; nil for anything else.
        public init?(_ text: String) {
            let text = text.lowercased()
            if let slash = text.firstIndex(of: "/") {
                guard let address = SocketAddress(literal: String(text[..<slash]), port: 0),
                    let bits = Int(text[text.index(after: slash)...]), (0...address.bytes.count * 8).contains(bits)
                else { return nil }
                self = .block(bytes: address.bytes, prefixBits: bits)
                return
            }
            let isName = text.utf8.allSatisfy {
                (97...122).contains($0) || (48...57).contains($0) || $0 == 45 || $0 == 46 || $0 == 95 || $0 == 58
            }
            guard isName, !text.isEmpty, text != ".", text.utf8.count <= 254 else { return nil }
            self = text.hasPrefix(".") ? .domain(text) : .host(text)
        }

        func matches(_ host: String) -> Bool {
            let host = host.lowercased()
            switch self {
            case .host(let name): return name == host
            case .domain(let suffix): return host.hasSuffix(suffix)
            case .block(let bytes, let bits):
                guard let address = SocketAddress(literal: host, port: 0), address.bytes.count == bytes.count else {
                    return false
                }
                return (0..<bits).allSatisfy { bit in
                    (address.bytes[bit / 8] ^ bytes[bit / 8]) & (0x80 >> UInt8(bit % 8)) == 0
                }
            }
        }
    }
}

/// Maximum size of a proxy's response to CONNECT.
private let maxProxyResponseBytes = 16_384

extension Stream {
    /// Requests a tunnel to `target` from the proxy on this connection. Afterwards the stream behaves like a direct connection.
    ///
    /// - Parameter deadline: monotonic nanoseconds.
    /// - Throws: a one-line error that names the proxy, the target and what to do.
    func openTunnel(to target: HostAndPort, by proxy: HTTPProxy, deadline: UInt64) async throws(TransportError) {
        output.append("CONNECT \(target) HTTP/1.1\r\nHost: \(target)\r\n")
        if let authorization = proxy.authorization { output.append("Proxy-Authorization: \(authorization)\r\n") }
        output.append("\r\n")
        readDeadline = deadline
        defer { readDeadline = .max }
        var head = HTTPHead(.response)
        do throws(TransportError) {
            try await flush()
            while true {
                do throws(HTTPSyntaxError) {
                    if !input.isEmpty, try head.parse(input.readable, limits: HTTPLimits()) {
                        if head.status >= 200 { break }
                        input.consume(head.length)
                        head.reset()
                        continue
                    }
                } catch {
                    throw TransportError(
                        .proxy, "proxy \(proxy.name) did not respond with valid HTTP: \(error.reason)")
                }
                guard input.count < maxProxyResponseBytes else {
                    throw TransportError(.proxy, "proxy \(proxy.name) sent an oversized response")
                }
                if try await fill() == 0 {
                    throw TransportError(
                        .proxy, "proxy \(proxy.name) closed the connection when asked for \(target)")
                }
            }
        } catch {
            guard error.code == .timedOut else { throw error }
            throw TransportError(.proxy, "proxy \(proxy.name) did not answer in time when asked for \(target)")
        }
        guard head.status < 300 else { throw refusal(head.status, target, proxy) }
        input.consume(head.length)
        // In TLS the client speaks first, so any bytes here cannot be from the target.
        guard input.isEmpty else {
            throw TransportError(.proxy, "proxy \(proxy.name) sent unexpected bytes into a new tunnel")
        }
    }

    private func refusal(_ status: Int, _ target: HostAndPort, _ proxy: HTTPProxy) -> TransportError {
        switch status {
        case 407 where proxy.credentials == nil:
            TransportError(
                .proxy,
                "proxy \(proxy.name) asks for credentials (407): set proxy.userFile and proxy.passwordFile")
        case 407:
            TransportError(
                .proxy,
                "proxy \(proxy.name) rejected the credentials (407): check proxy.userFile and proxy.passwordFile")
        case 401, 403, 405:
            TransportError(
                .proxy,
                "proxy \(proxy.name) refuses connections to \(target) (\(status)): ask its administrator to allow CONNECT to that host"
            )
        case 502, 503, 504:
            TransportError(
                .proxy,
                "proxy \(proxy.name) cannot reach \(target) (\(status)): is it up, and may the proxy connect to it?")
        default: TransportError(.proxy, "proxy \(proxy.name) answered \(status) when asked for \(target)")
        }
    }
}
