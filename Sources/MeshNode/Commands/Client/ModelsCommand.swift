import API

/// `meshnode models`: what can be asked, and where it runs.
enum ModelsCommand {
    static func run(_ invocation: Invocation) throws(CommandFailure) {
        Signals.unblock()
        let client = try NodeClient(invocation)
        let body = try client.get(invocation.flag(.json) ? "/v1/models" : "/v1/models?all=true")
        if invocation.flag(.json) { return Output.write(String(decoding: body, as: UTF8.self) + "\n") }
        var table = Table(["MODEL", "STATE", "CONTEXT", "SITES", "CAPABILITIES"])
        let answer = try decode(ModelsAnswer.self, body)
        for model in answer.data.leading({ Ink(state: $0.state) == .bad }) {
            let sites = model.sites.leading { Ink(state: $0.state) == .bad }.map {
                $0.state == "running" ? $0.site : "\($0.site) (\($0.state))"
            }
            table.add([
                model.id, model.state, short(model.context_tokens),
                Width.columns == nil ? sites.joined(separator: ", ") : sites.listed,
                model.capabilities.joined(separator: ", "),
            ])
        }
        Output.write(table.isEmpty ? "no site offers a model just now\n" : table.text)
        var notes = answer.data.compactMap { model in
            model.retires.map { Finding.warn("model", "\(model.id) retires on \($0)", model.successor.map { "use \($0)" }) }
        }
        // Asking without the role would be audited as a refusal.
        if answer.role ?? "user" != "user" {
            notes = ((try? StatusCommand.findings(client)) ?? []).filter { $0.model != nil } + notes
        }
        if !notes.isEmpty { Output.write("\n" + notes.map { $0.text(.output) }.joined()) }
    }
}
