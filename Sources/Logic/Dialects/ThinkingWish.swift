import Base

/// What a request in any of the three APIs says about thinking.
package struct ThinkingWish {
    /// The options by which chat templates switch it.
    static let templateSwitches = ["enable_thinking", "thinking"]
    /// The fields in which a chat gives an effort.
    package static let effortFields: Set<String> = ["reasoning_effort", "reasoning"]

    package let effort: String?
    /// Nil if the request leaves it to the server.
    package let isOn: Bool?

    package init(_ request: WireValue) {
        effort =
            request["reasoning_effort"]?.text ?? request["reasoning"]?["effort"]?.text
            ?? request["output_config"]?["effort"]?.text
        let byTemplate = Self.templateSwitches.compactMap { request["chat_template_kwargs"]?[$0]?.truth }.first
        let byType = request["thinking"]?["type"]?.text.map { $0 != "disabled" }
        let byEffort = effort.map { $0 != "none" }
        isOn = byTemplate ?? byType ?? byEffort
    }
}
