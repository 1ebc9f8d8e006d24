import APITypes
import CommandLine
import Configuration
import Gossip
import OperatingSystem
import ServerProfiles

/// `meshnode probe MODEL`: has a node ask the servers of one of its models the fixed questions now.
package enum ProbeCommand {
    private static let marginSeconds = 10.0

    package static func run(_ invocation: Invocation) throws(CommandFailure) {
        let model = invocation.positional(CommandSpecification.model) ?? ""
        let body = try NodeClient(invocation, timeoutSeconds: ProbeReport.maxSeconds + marginSeconds).post(
            "/mesh/probe", ["model": model])
        let servers = try decode(ProbeReport.self, body).servers
        if invocation.flag(.json) {
            Output.writeLine(body)
        } else {
            Output.write(servers.flatMap(lines).map { $0 + "\n" }.joined())
        }
        let name = Quoting.cut(model)
        guard !servers.isEmpty else {
            throw CommandFailure(
                exitCode: 1, message: "\(name) was not probed: the node reaches no server of it directly now")
        }
        if servers.contains(where: { $0.results?.faults.isEmpty == false }) {
            throw CommandFailure(exitCode: 1, message: "\(name) has failed its probe")
        }
        if servers.contains(where: { $0.results == nil }) {
            throw CommandFailure(exitCode: 1, message: "a server of \(name) was not probed")
        }
    }

    private static func lines(of server: ProbeReport.Server) -> [String] {
        let title = Quoting.cut(server.name + (server.engine.map { " (\($0))" } ?? ""), scalars: 200)
        guard let results = server.results else {
            return ["\(title): not probed: \(Quoting.cut(server.reason ?? "it has restarted", scalars: 200))"]
        }
        let checks = ProbeCheck.allCases.map { check in
            guard let fault = results.faults.first(where: { $0.check == check }) else {
                return "  \(results.passed.contains(check) ? "ok     " : "unknown") \(check.title)"
            }
            return "  FAILED  \(check.title): \(fault.symptom): \(ProbeRules.advice(on: fault, engine: server.engine))"
        }
        let counts = ProbeConversation.allCases.compactMap { name in
            results.promptTokens[name.rawValue].map { "\(name.rawValue) \($0)" }
        }
        return [title] + checks + (counts.isEmpty ? [] : ["  prompt tokens: \(counts.joined(separator: ", "))"])
    }
}

extension ProbeCheck {
    fileprivate var title: String {
        switch self {
        case .cleanEnd: "clean end"
        case .reasoning: "reasoning apart from the answer"
        case .toolCall: "tool call"
        case .toolResult: "turn after a tool call"
        case .schema: "JSON schema"
        }
    }
}
