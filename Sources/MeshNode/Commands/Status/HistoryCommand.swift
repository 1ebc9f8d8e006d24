import API
import Base

/// `meshnode history`: when nodes and models changed their state, in the last week.
enum HistoryCommand {
    private struct Answer: Decodable { var changes: [StateChange] }

    static func run(_ invocation: Invocation) throws(CommandFailure) {
        Signals.unblock()
        let query = [("site", invocation.text(.historySite)), ("model", invocation.text(.historyModel))]
            .compactMap { name, value in value.map { "\(name)=\(percentEncoded($0))" } }
        let body = try NodeClient(invocation).get("/mesh/history?" + query.joined(separator: "&"))
        if invocation.flag(.json) { return Output.write(String(decoding: body, as: UTF8.self) + "\n") }
        var table = Table(["TIME", "NODE", "MODEL", "STATE", "WAS"])
        for change in try decode(Answer.self, body).changes {
            let state = change.state + (change.reason.map { ": \($0)" } ?? "")
            table.add(
                [change.at, "\(change.site)/\(change.node)", change.model ?? "-", state, change.was ?? "-"],
                [3: Ink(state: change.state)])
        }
        Output.write(table.isEmpty ? "no change is remembered\n" : table.text(.output))
    }
}
