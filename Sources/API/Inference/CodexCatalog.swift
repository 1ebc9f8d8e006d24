import APITypes
import Base
import Gossip
import OperatingSystem
import Routing
import Selection
import Transport

extension CodexCatalog {
    /// Codex ignores a catalog above 1 MiB.
    static let maxEntries = 300
    /// Codex cuts a tool's output to this size, as it does for a model that it does not know.
    private static let maxToolOutputBytes = 10_000

    /// A catalog has to replace Codex's own instructions. `meshnode setup` puts those back.
    private static let instructions = """
        You are a coding agent in a terminal. You work in the user's repository until the task is done.

        - Look before you change anything: read the files concerned, and search with `rg`.
        - Follow the AGENTS.md files of the folders that you work in. The user's own words come first.
        - Edit files with the `apply_patch` tool. Keep changes small, in the style of the code around them, and fix causes.
        - Run the tests or the build that cover your change. Say so if you could not.
        - Leave unrelated changes alone. Do not commit, and run nothing destructive, unless you are asked to.
        - If the sandbox stops a command that is needed, ask for approval instead of working around it.
        - If a request is only a question, answer it and change nothing.
        - End with a short summary: what you changed, in which files, and what is left to do.
        """

    fileprivate struct Entry {
        let name: String
        let candidates: [Candidate]
        /// Whether Codex shows it among the models to choose from.
        let isShown: Bool
    }

    fileprivate static func write(_ entry: Entry, priority: Int, to writer: inout JSONWriter) {
        let reasoning = entry.candidates.reasoningLevels
        writer.field("slug", entry.name)
        writer.field("display_name", entry.name)
        writer.field("description", entry.candidates.lazy.compactMap(\.variant.summary).first)
        writer.field("visibility", entry.isShown ? "list" : "hide")
        writer.field("priority", priority)
        writer.field("supported_in_api", true)
        writer.field("context_window", entry.candidates.contextTokens)
        writer.field("max_context_window", entry.candidates.contextTokens)
        writer.field("input_modalities", ["text"] + (entry.candidates.contains { $0.mayHave(.images) } ? ["image"] : []))
        writer.objects("supported_reasoning_levels", reasoning?.levels ?? []) {
            $0.field("effort", $1.rawValue)
            $0.field("description", "")
        }
        writer.field("default_reasoning_level", reasoning?.defaultLevel?.rawValue)
        writer.field("support_verbosity", false)
        writer.field("shell_type", "shell_command")
        writer.field("apply_patch_tool_type", "freeform")
        // Otherwise each request has all tools of all MCP servers.
        writer.field("supports_search_tool", true)
        writer.field("experimental_supported_tools", [String]())
        writer.object("truncation_policy") {
            $0.field("mode", "bytes")
            $0.field("limit", maxToolOutputBytes)
        }
        writer.field("base_instructions", instructions)
    }
}

extension NodeAPI {
    /// `GET /v1/codex/models`: the caller's models and groups that can chat and call tools. Aliases and offline models are known, but hidden.
    func listCodexModels(_ call: HTTPCall) async throws(APIError) {
        var needs = RequestNeeds(model: "")
        try admit(call.caller, &needs)
        await awaitCatalogs(on: call.worker.loop)
        let shown = Set(listedModels(needs, call.caller).map(\.id))
        let models = listedModels(needs, call.caller, includesOffline: true)
        let usable = Set(models.map(\.id))
        let names = Set(meshState.view.routes.keys).union(meshState.policies.aliases.keys).subtracting(usable).sorted()
        let aliases = names.compactMap { name in routes(of: name).flatMap { usable.contains($0.id) ? (name, $0) : nil } }
        let entries = (models.map { ($0.id, $0) } + aliases).compactMap { name, routes -> CodexCatalog.Entry? in
            let candidates = routes.candidates.filter {
                meshState.choice.permits($0, for: needs) && $0.mayHave([.chat, .tools])
            }
            return candidates.isEmpty
                ? nil : CodexCatalog.Entry(name: name, candidates: candidates, isShown: shown.contains(name))
        }
        await call.json(
            JSONWriter.object { root in
                root.objects("models", Array(entries.prefix(CodexCatalog.maxEntries).enumerated())) {
                    CodexCatalog.write($1.element, priority: $1.offset, to: &$0)
                }
            })
    }
}
