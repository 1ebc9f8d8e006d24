import Base
import Glibc
import OperatingSystem
import Trust

/// Persists this node's generation, which rises with every start even if the clock was set back.
package struct GenerationStore: Sendable {
    package static let fileName = "generation"
    private let path: String
    private let log: Logger

    package init(directory: String, log: Logger) {
        path = "\(directory)/\(Self.fileName)"
        self.log = log
    }

    /// max(stored + 1, seconds since 1970), stored before it is returned.
    package func next() throws(CommandFailure) -> UInt64 {
        let stored = load()
        let generation = max(stored + 1, wallSeconds())
        do {
            try SecretFile.write(path, Array(String(generation).utf8))
        } catch {
            throw CommandFailure(exitCode: 1, message: "cannot write the state directory: \(error)")
        }
        return generation
    }

    package func save(_ generation: UInt64) {
        do {
            try SecretFile.write(path, Array(String(generation).utf8))
        } catch {
            log.finding(.storage).error("the generation could not be stored, a restart may have to raise it: \(error)")
        }
    }

    /// Returns 0 if there is no file. A damaged file is set aside and logged.
    private func load() -> UInt64 {
        guard access(path, F_OK) == 0 else { return 0 }
        if let number = Self.read(path) { return number }
        let aside = path + ".damaged"
        rename(path, aside)
        log.warning("the stored generation was damaged; it is set aside as \(aside)")
        return 0
    }

    /// The generation stored in a state directory, or nil if there is no readable one.
    package static func stored(in directory: String) -> UInt64? { read("\(directory)/\(fileName)") }

    private static func read(_ path: String) -> UInt64? {
        guard let bytes = try? SecretFile.read(path), let number = UInt64(String(decoding: bytes, as: UTF8.self)) else {
            return nil
        }
        return number < UInt64.max / 2 ? number : nil
    }
}
