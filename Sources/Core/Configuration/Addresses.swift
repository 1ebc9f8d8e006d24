import FoundationEssentials
import Transport

extension HostAndPort {
    /// Parses a mesh URL, `https://host:port`, as used in identities and settings.
    package init?(meshURL url: String) {
        guard let address = WebAddress(url), address.scheme == "https", address.isOrigin else {
            return nil
        }
        self.init(host: address.host, port: address.port)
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
        guard text.utf8.count <= Self.maxBytes, let url = URLComponents(string: text, encodingInvalidCharacters: false),
            url.user == nil, url.query == nil, url.fragment == nil,
            let scheme = url.scheme?.lowercased(), let defaultPort = ["http": 80, "https": 443][scheme],
            let host = HostAndPort.host(url.encodedHost ?? ""),
            let hostEnd = url.rangeOfHost?.upperBound
        else { return nil }
        // A colon must have a port after it.
        let port = text[hostEnd...].hasPrefix(":") ? url.port : defaultPort
        guard let port, (1...65_535).contains(port) else { return nil }
        self.scheme = scheme
        self.host = host
        self.port = port
        path = url.percentEncodedPath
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

/// The loss of the numeric address at which a node's file has its mesh port.
package struct AddressChange: Equatable, Sendable {
    package let former: HostAndPort
    /// Nil while the machine has no address to take its place.
    package let current: HostAndPort?

    package init(former: HostAndPort, current: HostAndPort?) {
        self.former = former
        self.current = current
    }
}
