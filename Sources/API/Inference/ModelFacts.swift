import APITypes
import Base
import Gossip
import OperatingSystem
import Selection

extension [Candidate] {
    /// The levels that all who declare any have; nil if there are none.
    package var reasoningLevels: ReasoningLevels? {
        let declared = compactMap(\.variant.reasoning)
        let common = ReasoningLevel.allCases.filter { level in declared.allSatisfy { $0.levels.contains(level) } }
        guard !declared.isEmpty, !common.isEmpty else { return nil }
        return ReasoningLevels(levels: common, defaultLevel: declared.lazy.compactMap(\.defaultLevel).first)
    }

    /// The capabilities that any of them is known to have.
    package var knownCapabilities: Capabilities {
        reduce(into: reasoningLevels == nil ? [] : .reasoning) { $0.formUnion($1.capabilities ?? []) }
    }

    /// Anthropic's word for the model's stage.
    var lifecycle: String { retirement == nil ? "active" : "deprecated" }

    /// Writes a model's context, end and reasoning, under the names that the SDKs of OpenAI and Anthropic read.
    func writeFacts(isAnthropicClient: Bool, to writer: inout JSONWriter) {
        // Prompt and output share the context.
        writer.field("max_input_tokens", contextTokens)
        writer.field("max_tokens", contextTokens)
        writer.field("lifecycle", lifecycle)
        writer.field("retires_at", retirement.map { Timestamp.text(seconds: $0.at) })
        writer.field("shutdown_date", retirement?.day)
        writer.field("reasoning_levels", reasoningLevels?.levels.map(\.rawValue) ?? [])
        writer.field("default_reasoning_level", reasoningLevels?.defaultLevel?.rawValue)
        guard isAnthropicClient else { return writer.field("capabilities", capabilityNames) }
        writer.object("capabilities", writeAnthropicCapabilities)
    }

    /// Anthropic's SDKs require every member.
    private func writeAnthropicCapabilities(to writer: inout JSONWriter) {
        let known = knownCapabilities
        let levels = reasoningLevels?.levels ?? []
        let thinks = known.contains(.reasoning)
        writer.support(["async_tools", "citations", "code_execution", "context_management", "pdf_input"], false)
        writer.support(["batch"], true)
        writer.support(["image_input"], known.contains(.images))
        writer.support(["structured_outputs"], known.contains(.structuredOutput))
        writer.object("server_tools") {
            $0.field("supported", false)
            $0.support(["code_execution", "web_search"], false)
        }
        writer.object("effort") {
            $0.field("supported", !levels.isEmpty)
            for level in [ReasoningLevel.low, .medium, .high, .xhigh, .max] {
                $0.support([level.rawValue], levels.contains(level))
            }
        }
        writer.object("thinking") {
            $0.field("supported", thinks)
            $0.object("types") {
                $0.support(["adaptive", "enabled"], thinks)
                $0.support(["disabled"], true)
                $0.support(["between_tools"], false)
            }
        }
    }
}

extension JSONWriter {
    fileprivate mutating func support(_ names: [String], _ isSupported: Bool) {
        for name in names { object(name) { $0.field("supported", isSupported) } }
    }

    /// The members by which Anthropic's SDKs page through a list.
    package mutating func pageFields(ids: [String], hasMore: Bool = false) {
        field("has_more", hasMore)
        field("first_id", ids.first)
        field("last_id", ids.last)
    }
}
