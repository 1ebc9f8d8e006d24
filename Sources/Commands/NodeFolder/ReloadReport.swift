import Base
import ClientCommands
import Glibc
import OperatingSystem
import Trust

/// Brings the outcome of a reload to a command that has no token, and so can only send a signal.
///
/// The command leaves a request in the state directory. The node removes it before it reads its file, and then writes the outcome.
package struct ReloadReport {
    private struct Content: Codable {
        var outcome: ReloadOutcome?
        var error: String?
    }

    private static let outcomeSeconds = 60

    private let requestFile: String
    private let outcomeFile: String

    package init(stateDirectory: String) {
        requestFile = "\(stateDirectory)/reload.next"
        outcomeFile = "\(stateDirectory)/reload.ready"
    }

    /// The node's side.
    package func write(outcomeOf reload: () -> Result<ReloadOutcome, CommandFailure>) -> Result<
        ReloadOutcome, CommandFailure
    > {
        guard unlink(requestFile) == 0 else { return reload() }
        let result = reload()
        let content =
            switch result {
            case .success(let outcome): Content(outcome: outcome)
            case .failure(let error): Content(error: error.message)
            }
        try? SecretFile.write(outcomeFile, JSONCoding.encode(content) ?? [])
        return result
    }

    /// The command's side.
    ///
    /// - Returns: nil if the node reports nothing.
    /// - Throws: exit code 2 if the node refuses its file.
    func read(after signal: () throws(CommandFailure) -> Void) throws(CommandFailure) -> ReloadOutcome? {
        unlink(outcomeFile)
        let isRequested = (try? SecretFile.write(requestFile, [])) != nil
        defer {
            unlink(requestFile)
            unlink(outcomeFile)
        }
        try signal()
        guard isRequested,
            Blocking.wait(seconds: Self.outcomeSeconds, until: { StateDirectory.isFile(outcomeFile) }),
            let bytes = try? PublicFile.read(outcomeFile), let content = JSONCoding.decode(Content.self, bytes)
        else { return nil }
        if let error = content.error { throw ReloadCommand.refusal(error) }
        return content.outcome
    }
}
