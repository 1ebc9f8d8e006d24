import Glibc

/// A host name or address with a port, written `host:port`, IPv6 addresses in brackets.
public struct HostAndPort: Hashable, Sendable, CustomStringConvertible {
    /// A DNS name or an address; IPv6 without brackets.
    public var host: String
    /// 0 to 65535.
    public var port: Int

    public init(host: String, port: some BinaryInteger) {
        self.host = host
        self.port = Int(port)
    }

    /// Parses `host:port`. Returns nil if either part is malformed.
    public init?(_ text: String) {
        guard let colon = text.lastIndex(of: ":"), let port = Self.port(text[text.index(after: colon)...]) else {
            return nil
        }
        guard let host = Self.host(String(text[..<colon])) else { return nil }
        self.init(host: host, port: port)
    }

    /// Whether a host is an IP address.
    public static func isAddress(_ host: String) -> Bool { AddressBytes.parse(host) != nil }

    /// Like `host`, but an IPv6 address may lack its brackets.
    public static func host(inAnyForm text: String) -> String? { host(text) ?? host("[\(text)]") }

    public var description: String { host.contains(":") ? "[\(host)]:\(port)" : "\(host):\(port)" }

    /// Parses a port from digits only; `Int` would also accept a sign.
    public static func port(_ text: some StringProtocol) -> Int? {
        guard (1...5).contains(text.utf8.count), text.utf8.allSatisfy(ByteClass.isDigit), let port = Int(text) else {
            return nil
        }
        return port <= 65535 ? port : nil
    }

    /// A DNS name (RFC 1123 §2.1, letters, digits and hyphens; underscores are common in containers), an IPv4 address, or
    /// an IPv6 address in brackets. Returned without brackets.
    public static func host(_ text: String) -> String? {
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
                    && label.utf8.allSatisfy(isAllowedInLabel)
            }
        guard isName else { return nil }
        // A name whose last label is a number is an address, or a mistake (WHATWG URL §3.5).
        let endsInNumber = labels.last?.utf8.allSatisfy(ByteClass.isDigit) ?? false
        return !endsInNumber || AddressBytes.parse(text) != nil ? text : nil
    }

    private static func isAllowedInLabel(_ byte: UInt8) -> Bool {
        switch Unicode.Scalar(byte) {
        case "a"..."z", "A"..."Z", "0"..."9", "-", "_": true
        default: false
        }
    }
}

/// IP addresses as their bytes.
public enum AddressBytes {
    /// The 4 or 16 bytes of an address; nil for anything else, including IPv6 zones (`fe80::1%eth0`).
    public static func parse(_ text: String) -> [UInt8]? {
        let isVersion6 = text.contains(":")
        guard text.utf8.count <= 45, !text.utf8.contains(0) else { return nil }
        var bytes = [UInt8](repeating: 0, count: isVersion6 ? 16 : 4)
        return inet_pton(isVersion6 ? AF_INET6 : AF_INET, text, &bytes) == 1 ? bytes : nil
    }

    /// Converts an IPv4-mapped address (`::ffff:192.0.2.7`), as dual-stack sockets report them, to IPv4.
    public static func unmapped(_ bytes: [UInt8]) -> [UInt8] {
        let prefix: [UInt8] = [0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0xFF, 0xFF]
        return bytes.count == 16 && bytes.starts(with: prefix) ? Array(bytes[12...]) : bytes
    }
}
