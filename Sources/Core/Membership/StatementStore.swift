import Base
import Glibc
import OperatingSystem
import Storage
import Trust

/// Stores the federation operator's statements in `stateDirectory/statements.jws`, one token per line. What `join` writes there is read at the
/// first start.
package struct StatementStore: Sendable {
    package static let fileName = "statements.jws"
    package let path: String
    private let log: Logger

    /// Maximum number of bundles stored. A node whose roots file could not be rewritten replays the older ones at startup.
    private static let maxBundles = 16
    private static let newline = UInt8(ascii: "\n")

    package init(directory: String, log: Logger) { self.init(path: "\(directory)/\(Self.fileName)", log: log) }

    package init(path: String, log: Logger) {
        self.path = path
        self.log = log
    }

    /// Loads the stored statements into the ledger, skipping those that are no longer valid. A damaged line affects only itself.
    package func load(into ledger: TrustLedger, now: Int64) {
        var status = stat()
        if stat(path, &status) == 0, status.st_size == 0 {
            log.warning("\(path) is damaged: it has 0 bytes. Revocations are unknown until peers resend them")
        }
        var refused = 0
        for token in tokens() {
            // What is skipped here is lost at the next save, so a clock that has just leapt does not decide that.
            if Retention.seconds(now) < now { _ = try? ledger.take(token, now: Retention.seconds(now)) }
            do throws(StatementRefusal) {
                _ = try ledger.take(token, now: now)
            } catch { if error == .malformed || error == .badSignature { refused += 1 } }
        }
        if refused > 0 { log.warning("\(path): \(refused) statements are damaged and skipped; peers will resend them") }
    }

    /// Writes the ledger atomically. Earlier bundles are kept ahead of the current one.
    package func save(_ ledger: TrustLedger) {
        let held = ledger.held
        var bundles = tokens().filter { Self.isBundle($0) }
        let current = held.filter { if case .bundle = $0.statement.body { true } else { false } }.map(\.token)
        bundles.removeAll { current.contains($0) }
        let others = held.map(\.token).filter { !current.contains($0) }
        let all = bundles.suffix(Self.maxBundles - 1) + current + others
        do throws(TrustError) {
            try PublicFile.write(path, Self.content(Array(all)))
        } catch { log.finding(.storage).error("the federation operator's statements could not be stored: \(error)") }
    }

    /// The file content for these statements. It has at least a newline, because an empty file indicates damage.
    package static func content(_ tokens: [[UInt8]]) -> [UInt8] {
        Array(tokens.joined(separator: [newline])) + [newline]
    }

    private func tokens() -> [[UInt8]] {
        guard access(path, F_OK) == 0 else { return [] }
        do throws(TrustError) {
            return try PublicFile.read(path, maximumBytes: Self.maximumBytes).split(separator: Self.newline).map(Array.init)
        } catch {
            log.finding(.storage).warning("the federation operator's stored statements cannot be read: \(error)")
            return []
        }
    }

    /// Enough for a full ledger of typically sized statements.
    package static let maximumBytes = 64 << 20

    package static func isBundle(_ token: [UInt8]) -> Bool {
        (try? Statement(unverified: token)).map { if case .bundle = $0.body { true } else { false } } ?? false
    }
}
