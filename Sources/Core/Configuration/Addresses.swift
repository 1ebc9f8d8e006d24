import Glibc
import Transport

/// A host name or address with a port, written `host:port`, IPv6 addresses in brackets.
package struct HostAndPort: Hashable, Sendable, CustomStringConvertible {
    /// A DNS name or an address; IPv6 without brackets.
    package var host: String
    /// 0 to 65535.
    package var port: Int

    package init(host: String, port: Int) {
        self.host = host
        self.port = port
    }

    /// Parses `host:port`. Returns nil if either part is malformed.
    package init?(_ text: String) {
        guard let colon = text.lastIndex(of: ":"), let port = Self.port(text[text.index(after: colon)...]) else {
            return nil
        }
        guard let host = Self.host(String(text[..<colon])) else { return nil }
        self.init(host: host, port: port)
    }

    /// Parses a mesh URL, `https://host:port`, as used in identities and settings.
    package init?(meshURL url: String) {
        guard let address = WebAddress(url), address.scheme == "https", address.isOrigin else {
            return nil
        }
        self.init(host: address.host, port: address.port)
    }

    /// Whether a host is an IP address.
    package static func isAddress(_ host: String) -> Bool { AddressBytes.parse(host) != nil }

    /// Like `host`, but an IPv6 address may lack its brackets.
    package static func host(inAnyForm text: String) -> String? { host(text) ?? host("[\(text)]") }

    package var description: String { host.contains(":") ? "[\(host)]:\(port)" : "\(host):\(port)" }

    /// Parses a port from digits only; `Int` would also accept a sign.
    package static func port(_ text: some StringProtocol) -> Int? {
        guard (1...5).contains(text.utf8.count), text.utf8.allSatisfy(Names.isDigit), let port = Int(text) else {
            return nil
        }
        return port <= 65535 ? port : nil
    }

    /// A DNS name (RFC 1123 §2.1, letters, digits and hyphens; underscores are common in containers), an IPv4 address, or
    /// an IPv6 address in brackets. Returned without brackets.
    package static func host(_ text: String) -> String? {
        if text.hasPrefix("["), text.hasSuffix("]") {
            let inner = String(text.dropFirst().dropLast())
            return inner.contains(":") && AddressBytes.parse(inner) != nil ? inner : nil
        }
        let labels = text.split(separator: ".", omittingEmptySubsequences: false)
        let isName =
            text.utf8.count <= 253
            && labels.allSatisfy { label in
                (1...63).contains(label.utf8.count) && label.utf8.first != UInt8(ascii: "-")
                    && label.utf8.last != UInt8(ascii: "-")
                    && label.utf8.allSatisfy {
                        Names.isLetter($0) || Names.isDigit($0) || $0 == UInt8(ascii: "-") || $0 == UInt8(ascii: "_")
                    }
            }
        guard isName else { return nil }
        // A name whose last label is a number is an address, or a mistake (WHATWG URL §3.5).
        let endsInNumber = labels.last?.utf8.allSatisfy(Names.isDigit) ?? false
        return !endsInNumber || AddressBytes.parse(text) != nil ? text : nil
    }
}

/// IP addresses as their bytes.
package enum AddressBytes {
    /// The 4 or 16 bytes of an address; nil for anything else, including IPv6 zones (`fe80::1%eth0`).
    package static func parse(_ text: String) -> [UInt8]? {
        let isVersion6 = text.contains(":")
        guard text.utf8.count <= 45, !text.utf8.contains(0) else { return nil }
        var bytes = [UInt8](repeating: 0, count: isVersion6 ? 16 : 4)
        return inet_pton(isVersion6 ? AF_INET6 : AF_INET, text, &bytes) == 1 ? bytes : nil
    }

    /// Converts an IPv4-mapped address (`::ffff:192.0.2.7`), as dual-stack sockets report them, to IPv4.
    static func unmapped(_ bytes: [UInt8]) -> [UInt8] {
        let prefix: [UInt8] = [0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0xFF, 0xFF]
        return bytes.count == 16 && bytes.starts(with: prefix) ? Array(bytes[12...]) : bytes
    }
}

/// An IP address and port to listen on. Port 0 lets the kernel choose.
package struct ListenAddress: Hashable, Sendable, CustomStringConvertible {
    /// An IPv4 or IPv6 address, without brackets.
    package var address: String
    package var port: Int

    package static let loopback = ListenAddress(address: "127.0.0.1", port: 0)

    package init(address: String, port: Int) {
        self.address = address
        self.port = port
    }

    /// Parses `127.0.0.1:8101` or `[::1]:8101`. Host names are rejected, since one may resolve to several addresses.
    package init?(_ text: String) {
        guard let parts = HostAndPort(text), AddressBytes.parse(parts.host) != nil else { return nil }
        self.init(address: parts.host, port: parts.port)
    }

    package var description: String { HostAndPort(host: address, port: port).description }

    /// Whether only this machine can reach the address: 127.0.0.0/8 or ::1.
    package var isLoopback: Bool {
        guard let bytes = AddressBytes.parse(address).map(AddressBytes.unmapped) else { return false }
        return bytes.count == 4 ? bytes[0] == 127 : bytes == [UInt8](repeating: 0, count: 15) + [1]
    }

    /// Whether it means all addresses of the machine, and so cannot be advertised.
    package var isWildcard: Bool { AddressBytes.parse(address)?.allSatisfy { $0 == 0 } ?? false }
}

/// The parts of a base URL (RFC 3986), as far as settings need them: no user, query or fragment, since secrets do not belong
/// in a URL and paths are appended to it.
package struct WebAddress: Hashable, Sendable {
    /// `http` or `https`.
    package var scheme: String
    /// A DNS name or an address; IPv6 without brackets.
    package var host: String
    /// The explicit port, or the scheme's default.
    package var port: Int
    /// The path: empty, or starting with `/`.
    package var path: String

    /// Maximum length of a URL, in bytes.
    package static let maxBytes = 2048

    /// Parses a URL such as `http://127.0.0.1:8000/v1`. Returns nil for any other form.
    package init?(_ text: String) {
        guard text.utf8.count <= Self.maxBytes, Names.isVisible(text) else { return nil }
        guard !text.utf8.contains(where: { "\"<>\\^`{|}?#".utf8.contains($0) }) else { return nil }
        let schemes = ["http": 80, "https": 443]
        guard let colon = text.utf8.firstIndex(of: UInt8(ascii: ":")), text[colon...].hasPrefix("://") else { return nil }
        let scheme = text[..<colon].lowercased()
        guard let defaultPort = schemes[scheme] else { return nil }
        let rest = text[colon...].dropFirst(3)
        let slash = rest.firstIndex(of: "/") ?? rest.endIndex
        let authority = rest[..<slash]
        if let peer = HostAndPort(String(authority)), peer.port > 0 {
            (host, port) = (peer.host, peer.port)
        } else if let bareHost = HostAndPort.host(String(authority)) {
            (host, port) = (bareHost, defaultPort)
        } else {
            return nil
        }
        self.scheme = scheme
        path = String(rest[slash...])
    }
}

/// A block of IP addresses in CIDR notation (RFC 4632, RFC 4291 §2.3).
package struct AddressRange: Hashable, Sendable, CustomStringConvertible {
    /// The block in its original notation.
    package var description: String
    private var block: NetworkBlock?

    /// A block with no address in it.
    package static let none = AddressRange(description: "", block: nil)

    /// Whether an address, given as text, lies in the block. IPv4 addresses written in IPv6 count as IPv4.
    package func contains(_ address: String) -> Bool {
        guard let block, let bytes = AddressBytes.parse(address) else { return false }
        return block.contains(bytes: bytes)
    }
}

extension AddressRange {
    /// Parses `10.0.0.0/8` or a single address. Returns nil if a bit past the prefix is set, and for IPv4-mapped IPv6 addresses.
    package init?(_ text: String) {
        let parts = text.split(separator: "/", maxSplits: 1, omittingEmptySubsequences: false)
        guard let first = parts.first, let bytes = AddressBytes.parse(String(first)), AddressBytes.unmapped(bytes) == bytes,
            let bits = parts.count == 2 ? HostAndPort.port(parts[1]) : bytes.count * 8,
            let block = NetworkBlock(bytes: bytes, bits: bits)
        else { return nil }
        self.init(description: text, block: block)
    }
}
