import FoundationEssentials
import Storage
import Transport

extension NodeAPI {
    private struct LogOrder: Decodable {
        var level: String
    }

    /// `/mesh/log-level`: the least that this node logs; `POST` sets it until the node ends.
    func logLevel(_ call: HTTPCall) async throws(APIError) {
        if call.exchange.request.head.method == .post { try await setLogLevel(call) }
        await call.json(#"{"level":"\#(control.logLevel.name)"}"#)
    }

    private func setLogLevel(_ call: HTTPCall) async throws(APIError) {
        let body: [UInt8]
        do throws(HTTPSyntaxError) {
            let range = try await call.readBody(limit: 1024)
            body = Array(call.exchange.headBytes[range])
        } catch { throw APIError(error) }
        let order = try? JSONDecoder().decode(LogOrder.self, from: Data(body))
        guard let level = LogLevel.allCases.first(where: { $0.name == order?.level }) else {
            throw APIError(
                400, code: "invalid_parameter", parameter: "level",
                "level takes \(LogLevel.allCases.map(\.name).joined(separator: ", "))")
        }
        let who = call.actor
        facts.audit?.record(.operator, actor: who, subject: "node", detail: "log level \(level.name)")
        // Said at a level that is written before as well as after.
        control.log(.error, "\(who) has this node log from level \(level.name) on")
        control.logLevel = level
    }
}
