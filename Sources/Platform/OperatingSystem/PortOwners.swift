import Glibc

/// Who listens on a TCP port of this machine, by the kernel's tables (proc_net(5)).
package enum PortOwners {
    private static let addressColumn = 1
    private static let stateColumn = 3
    private static let userColumn = 7
    private static let listeningState = "0A"
    private static let maxLineBytes = 512
    private static let wordDigits = 8

    private struct Listener {
        let owner: uid_t
        /// In hexadecimal, as words of 32 bits in the machine's byte order.
        let address: Substring
    }

    /// The users with a socket that listens on this port, at any address.
    package static func of(_ port: Int) -> [uid_t] { listeners(on: port).map(\.owner) }

    /// The addresses at which something listens on this port.
    package static func addresses(of port: Int) -> [String] {
        listeners(on: port).compactMap { listener in
            let words = stride(from: 0, to: listener.address.count, by: wordDigits).compactMap {
                UInt32(listener.address.dropFirst($0).prefix(wordDigits), radix: 16)
            }
            var text = [CChar](repeating: 0, count: Int(INET6_ADDRSTRLEN))
            guard let family = [1: AF_INET, 4: AF_INET6][words.count],
                inet_ntop(family, words, &text, socklen_t(INET6_ADDRSTRLEN)) != nil
            else { return nil }
            return String(decoding: text.prefix { $0 != 0 }.map { UInt8(truncatingIfNeeded: $0) }, as: UTF8.self)
        }
    }

    private static func listeners(on port: Int) -> [Listener] {
        ["/proc/net/tcp", "/proc/net/tcp6"].flatMap { listeners(on: port, inTable: $0) }
    }

    private static func listeners(on port: Int, inTable path: String) -> [Listener] {
        guard let table = fopen(path, "re") else { return [] }
        defer { fclose(table) }
        var line = [UInt8](repeating: 0, count: maxLineBytes)
        var listeners: [Listener] = []
        while fgets(&line, Int32(maxLineBytes), table) != nil {
            let columns = String(decoding: line.prefix { $0 != 0 }, as: UTF8.self).split(separator: " ")
            guard columns.count > userColumn, let owner = uid_t(columns[userColumn]) else { continue }
            // Listening sockets come first, and the connections behind them can be many.
            guard columns[stateColumn] == listeningState else { break }
            let found = columns[addressColumn].split(separator: ":").last.flatMap { Int($0, radix: 16) }
            if found == port {
                listeners.append(Listener(owner: owner, address: columns[addressColumn].prefix { $0 != ":" }))
            }
        }
        return listeners
    }
}
