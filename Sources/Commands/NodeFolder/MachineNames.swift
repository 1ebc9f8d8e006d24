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

    /// Leaves room for the suffix of the federation's name.
    private static let maxLabelBytes = 48

    private static var hostNames: [String] {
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

    package static var interfaceAddresses: [String] {
        var first: UnsafeMutablePointer<ifaddrs>?
        guard getifaddrs(&first) == 0, let first else { return [] }
        defer { freeifaddrs(first) }
        return sequence(first: first) { $0.pointee.ifa_next }.compactMap { interface in
            guard let address = interface.pointee.ifa_addr, Int32(address.pointee.sa_family) == AF_INET else { return nil }
            let number = UnsafeRawPointer(address).load(as: sockaddr_in.self).sin_addr.s_addr
            return withUnsafeBytes(of: number) { $0.map(String.init).joined(separator: ".") }
        }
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
