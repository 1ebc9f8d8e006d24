import Glibc

/// Who listens on a TCP port of this machine, by the kernel's tables (proc_net(5)).
package enum PortOwners {
    private static let addressColumn = 1
    private static let stateColumn = 3
    private static let userColumn = 7
    private static let listeningState = "0A"
    private static let maxLineBytes = 512

    /// The users with a socket that listens on this port, at any address.
    package static func of(_ port: Int) -> [uid_t] { ["/proc/net/tcp", "/proc/net/tcp6"].flatMap { of(port, inTable: $0) } }

    private static func of(_ port: Int, inTable path: String) -> [uid_t] {
        guard let table = fopen(path, "re") else { return [] }
        defer { fclose(table) }
        var line = [UInt8](repeating: 0, count: maxLineBytes)
        var owners: [uid_t] = []
        while fgets(&line, Int32(maxLineBytes), table) != nil {
            let columns = String(decoding: line.prefix { $0 != 0 }, as: UTF8.self).split(separator: " ")
            guard columns.count > userColumn, let owner = uid_t(columns[userColumn]) else { continue }
            // Listening sockets come first, and the connections behind them can be many.
            guard columns[stateColumn] == listeningState else { break }
            let found = columns[addressColumn].split(separator: ":").last.flatMap { Int($0, radix: 16) }
            if found == port { owners.append(owner) }
        }
        return owners
    }
}
