import CommandLine
import Configuration
import Glibc
import Membership
import OperatingSystem
import Transport
import Trust

/// The names by which other machines of the network may know this one.
package enum MachineNames {
    /// The host names, the one for links first, then the address.
    package static var all: [String] { hostNames + [address].compactMap(\.self) }

    /// This machine's name as a site's or a node's.
    package static var label: String {
        let plain = (NodeName.machine ?? "").lowercased().split { !$0.isASCII || !($0.isLetter || $0.isNumber) }
        let label = plain.joined(separator: "-").prefix(maxLabelBytes).trimmingSuffix("-")
        return Names.isLabel(label) ? label : "lab"
    }

    /// Whether a name or an address is this machine's, or resolves to one of its addresses.
    package static func leadsHere(_ host: String) -> Bool {
        if all.contains(host) { return true }
        var found: UnsafeMutablePointer<addrinfo>?
        guard getaddrinfo(host, nil, nil, &found) == 0, let found else { return false }
        defer { freeaddrinfo(found) }
        return sequence(first: found) { $0.pointee.ai_next }.contains { entry in
            let descriptor = socket(entry.pointee.ai_family, Int32(SOCK_STREAM.rawValue | SOCK_CLOEXEC.rawValue), 0)
            defer { close(descriptor) }
            return bind(descriptor, entry.pointee.ai_addr, entry.pointee.ai_addrlen) == 0
        }
    }

    /// The addresses to which a name resolves on this machine.
    package static func addresses(of name: String) -> [String] {
        var found: UnsafeMutablePointer<addrinfo>?
        guard getaddrinfo(name, nil, nil, &found) == 0, let found else { return [] }
        defer { freeaddrinfo(found) }
        return sequence(first: found) { $0.pointee.ai_next }.compactMap { text(of: $0.pointee.ai_addr) }
    }

    /// Nil unless it is an IPv4 or IPv6 address. One that is link-local has its interface behind it.
    private static func text(of address: UnsafeMutablePointer<sockaddr>?) -> String? {
        guard let address, [AF_INET, AF_INET6].contains(Int32(address.pointee.sa_family)) else { return nil }
        let isVersion4 = Int32(address.pointee.sa_family) == AF_INET
        let length = isVersion4 ? MemoryLayout<sockaddr_in>.size : MemoryLayout<sockaddr_in6>.size
        var host = [CChar](repeating: 0, count: Int(NI_MAXHOST))
        guard getnameinfo(address, socklen_t(length), &host, socklen_t(host.count), nil, 0, NI_NUMERICHOST) == 0 else {
            return nil
        }
        return String(decoding: host.prefix { $0 != 0 }.map(UInt8.init(bitPattern:)), as: UTF8.self)
    }

    /// Leaves room for the suffix of the federation's name.
    private static let maxLabelBytes = 48

    package static var hostNames: [String] {
        guard let given = NodeName.hostName?.lowercased(), let short = NodeName.machine?.lowercased(), short != "localhost"
        else { return [] }
        let qualified = [given, canonicalName(of: given)].compactMap(\.self).filter {
            $0.contains(".") && !isPlaceholder($0)
        }
        let names = (qualified + [short, "\(short).local"]).uniqued.filter {
            Names.isFederation($0) && !HostAndPort.isAddress($0)
        }
        // A root excludes the subdomains of each of its names.
        return names.filter { name in !names.contains { $0.hasSuffix(".\(name)") } }
    }

    /// Whether a name is one that installers write into /etc/hosts, and that no other machine knows.
    private static func isPlaceholder(_ name: String) -> Bool {
        name.hasSuffix(".localdomain") || name.hasPrefix("localhost")
    }

    private static func canonicalName(of host: String) -> String? {
        var hints = addrinfo()
        hints.ai_flags = AI_CANONNAME
        var found: UnsafeMutablePointer<addrinfo>?
        guard getaddrinfo(host, nil, &hints, &found) == 0, let found else { return nil }
        defer { freeaddrinfo(found) }
        return found.pointee.ai_canonname.map { String(cString: $0).lowercased() }
    }

    /// The address on the default route or, without one, the first IPv4 address that is not loopback.
    package static var address: String? {
        ([NodeAddresses.outboundAddress] + interfaceAddresses).first { !$0.hasPrefix("127.") }
    }

    /// The IPv4 addresses.
    package static var interfaceAddresses: [String] { allInterfaceAddresses.filter { !$0.contains(":") } }

    static var allInterfaceAddresses: [String] {
        var first: UnsafeMutablePointer<ifaddrs>?
        guard getifaddrs(&first) == 0, let first else { return [] }
        defer { freeifaddrs(first) }
        return sequence(first: first) { $0.pointee.ifa_next }.compactMap { text(of: $0.pointee.ifa_addr) }
    }
}

extension Substring {
    fileprivate func trimmingSuffix(_ suffix: Character) -> String { String(last == suffix ? dropLast() : self) }
}

extension APIAuthority {
    /// Makes a root for a further name, and writes it to the file of the others.
    package func addRoot(for name: String, to path: String) throws(CommandFailure) -> Certificate {
        try orFail {
            let root = try makeRoot(for: name, now: PeerGate.now)
            try PublicFile.write(path, (scopes.compactMap(\.root) + [root]).flatMap(\.pem))
            return root
        }
    }
}
