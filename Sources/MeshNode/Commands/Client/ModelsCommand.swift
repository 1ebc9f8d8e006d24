/// `meshnode models`: what can be asked, and where it runs.
enum ModelsCommand {
    static func run(_ invocation: Invocation) throws(CommandFailure) {
        Signals.unblock()
        let body = try NodeClient(invocation).get(invocation.flag(.json) ? "/v1/models" : "/v1/models?all=true")
        if invocation.flag(.json) { return Output.write(String(decoding: body, as: UTF8.self) + "\n") }
        var table = Table(["MODEL", "STATE", "CONTEXT", "SITES", "CAPABILITIES"])
        for model in try decode(ModelsAnswer.self, body).data.leading({ Ink(state: $0.state) == .bad }) {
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
    }
}
