import CommandLine
import Configuration
import OperatingSystem
import Transport

/// What a reload has done. Settings go by their names in the file.
package struct ReloadOutcome: Codable, Sendable {
    package var applied: [String]
    /// The changed settings that need a restart.
    package var waiting: [String]
    package var warnings: [String]
    /// Whether the node restarts by itself.
    package var restarts: Bool

    package init(applied: [String], waiting: [String], warnings: [String], restarts: Bool = false) {
        self.applied = applied
        self.waiting = waiting
        self.warnings = warnings
        self.restarts = restarts
    }
}

/// `meshnode reload`: makes a running node apply its changed configuration file.
package enum ReloadCommand {
    package static let path = "/mesh/reload"
    /// A reload waits for the first poll of new servers.
    private static let timeoutSeconds = 60.0
    private static let maxLineScalars = 1000

    package static func run(_ invocation: Invocation) throws(CommandFailure) {
        let body = try reload(invocation)
        if invocation.flag(.json) { return Output.writeLine(body) }
        let outcome = try decode(ReloadOutcome.self, body)
        if outcome.restarts {
            return Output.write("the node restarts in its new federation once its requests have ended\n")
        }
        for warning in outcome.warnings { Output.note("warning: \(Quoting.cut(warning, scalars: maxLineScalars))") }
        if outcome.applied.isEmpty, outcome.waiting.isEmpty { Output.write("nothing has changed\n") }
        for setting in outcome.applied { Output.write("applied: \(Quoting.cut(setting, scalars: maxLineScalars))\n") }
        for setting in outcome.waiting {
            Output.write("not applied, needs a restart: \(Quoting.cut(setting, scalars: maxLineScalars))\n")
        }
    }

    /// - Returns: the node's response, a `ReloadOutcome` in JSON.
    /// - Throws: exit code 2 with the file's errors.
    package static func reload(_ invocation: Invocation) throws(CommandFailure) -> [UInt8] {
        let client = try NodeClient(invocation, timeoutSeconds: timeoutSeconds)
        let response = try client.fetch(path, method: "POST")
        if response.status == 200 { return response.body }
        guard response.status == 422, let message = ErrorBody.message(response.body) else {
            throw CommandFailure(exitCode: 1, message: client.explain(response))
        }
        throw refusal(message)
    }

    /// - Parameter message: the errors that the node has found in its file, one on each line.
    package static func refusal(_ message: String) -> CommandFailure {
        let errors = message.split(separator: "\n").map { Quoting.cut(String($0), scalars: maxLineScalars) + "\n" }
        return CommandFailure(
            exitCode: 2, message: errors.joined() + "not reloaded: the previous configuration stays active")
    }
}
