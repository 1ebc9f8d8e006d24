import APITypes
import Base
import CLinux
import CommandLine
import Configuration
import Findings
import Glibc
import OperatingSystem

/// `meshnode drain` and `undrain`: removes a node from the mesh's routing, or puts it back.
package enum DrainCommand {
    private static let path = "/mesh/drain"

    package static func undrain(_ invocation: Invocation) throws(CommandFailure) {
        let client = try NodeClient(invocation)
        let before = (try? client.get(path)).flatMap { JSONCoding.decode(DrainStatus.self, $0) }
        let body = try client.get("/mesh/undrain", method: "POST")
        let status = try decode(DrainStatus.self, body)
        if invocation.flag(.json) { return Output.writeLine(body) }
        if let before, !before.draining, before.maintenance == nil {
            return Output.write("the node was not draining: nothing has changed\n")
        }
        Output.write("the node accepts requests again; \(counted(status.inFlight, "request")) in flight\n")
    }

    package static func drain(_ invocation: Invocation) throws(CommandFailure) {
        let client = try NodeClient(invocation)
        let times = ["from": invocation.text(.drainFrom), "until": invocation.text(.drainUntil)].compactMapValues(\.self)
        guard times["from"] == nil || !invocation.flag(.waitUntilDrained) else {
            throw CommandFailure(exitCode: 2, message: "drain: --from and --wait are both given; allowed: one of them")
        }
        var body = try times.isEmpty ? client.get(path, method: "POST") : client.post("/mesh/maintenance", times)
        var status = try decode(DrainStatus.self, body)
        if invocation.flag(.waitUntilDrained) {
            let startedAt = mesh_monotonic_ns()
            let seconds = invocation.number(.drainTimeout) ?? 0
            let progress = ProgressLine("drain")
            defer { progress.clear() }
            while status.draining, status.inFlight > 0 {
                progress.show("\(counted(status.inFlight, "request")) in flight")
                guard Double(mesh_monotonic_ns() - startedAt) / 1e9 < seconds else {
                    progress.clear()
                    throw CommandFailure(
                        exitCode: 1,
                        message:
                            "\(counted(status.inFlight, "request")) still in flight after \(short(seconds)) s; the node keeps "
                            + "draining: wait longer, or stop it, which ends them")
                }
                usleep(pollIntervalMicroseconds)
                body = try client.get(path)
                status = try decode(DrainStatus.self, body)
            }
            guard status.draining else {
                progress.clear()
                throw CommandFailure(exitCode: 1, message: "someone else ended the drain in the meantime")
            }
        }
        if invocation.flag(.json) { return Output.writeLine(body) }
        if let maintenance = status.maintenance {
            Output.write("announced: \(maintenance); meshnode undrain withdraws it\n")
        }
        guard status.draining else { return }
        Output.write(
            status.inFlight == 0
                ? "the node is drained: no requests are in flight\n"
                : "other nodes no longer send requests here; \(counted(status.inFlight, "request")) in flight\n")
    }

    private static let pollIntervalMicroseconds: useconds_t = 200_000
}

/// `meshnode log-level`: shows or sets a running node's log level.
package enum LogLevelCommand {
    private struct LogLevelResponse: Codable {
        var level: String
    }

    package static func run(_ invocation: Invocation) throws(CommandFailure) {
        let client = try NodeClient(invocation)
        let body: [UInt8]
        if let level = invocation.positional(CommandSpecification.logLevel) {
            body = try client.get("/mesh/log-level", method: "POST", json: Array(#"{"level":"\#(level)"}"#.utf8))
        } else {
            body = try client.get("/mesh/log-level")
        }
        if invocation.flag(.json) { return Output.writeLine(body) }
        Output.write("\(try decode(LogLevelResponse.self, body).level)\n")
    }
}

/// `meshnode pin MODEL [--off]`: makes a node keep one of its models running.
package enum PinCommand {
    package static func run(_ invocation: Invocation) throws(CommandFailure) {
        let setting = PinSetting(
            model: invocation.positional(CommandSpecification.model) ?? "", pinned: !invocation.flag(.off))
        let body = try NodeClient(invocation).post("/mesh/pin", setting)
        if invocation.flag(.json) { return Output.writeLine(body) }
        let response = try decode(PinSetting.self, body)
        Output.write(
            "\(Quoting.cut(response.model, scalars: 200)) is \(response.pinned ? "kept running" : "no longer kept running") there\n"
        )
    }
}

/// `meshnode stop MODEL`: frees the GPUs of one of a node's models.
package enum StopCommand {
    package static func run(_ invocation: Invocation) throws(CommandFailure) {
        let model = invocation.positional(CommandSpecification.model) ?? ""
        let body = try NodeClient(invocation).post("/mesh/stop", ["model": model])
        if invocation.flag(.json) { return Output.writeLine(body) }
        Output.write(
            "\(Quoting.cut(model, scalars: 200)) frees its GPUs after its last request; a new one starts it again\n")
    }
}

/// `meshnode purge`: deletes a user's data from one node.
package enum PurgeCommand {
    private struct PurgeRequest: Encodable { var user: String }
    private struct Purged: Decodable { var removed: [String: Int] }

    /// The node waits for the user's requests to end, and then for its replicas.
    private static let timeoutSeconds = 90.0

    package static func run(_ invocation: Invocation) throws(CommandFailure) {
        let user = invocation.text(.purgedUser) ?? ""
        let body = try NodeClient(invocation, timeoutSeconds: timeoutSeconds).post("/mesh/purge", PurgeRequest(user: user))
        if invocation.flag(.json) { return Output.writeLine(body) }
        let removed = try decode(Purged.self, body).removed
        if removed.values.allSatisfy({ $0 == 0 }) {
            Output.note(
                "warning: the node had nothing of \(Quoting.cut(user)): is the name spelled as meshnode usage shows it?")
        }
        var table = Table(["WHAT", "REMOVED"])
        for (storeName, count) in removed.sorted(by: { $0.key < $1.key }) {
            table.add([storeName, "\(count)"])
        }
        Output.write(table.text)
    }
}
