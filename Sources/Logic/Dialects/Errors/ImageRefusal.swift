/// The errors for images that a model cannot take.
///
/// An agent sends its whole history at each turn, so one refused image would end its session. Claude Code drops the images and goes on,
/// but only if the error has these very words.
package enum ImageRefusal {
    /// For a model that takes none.
    package static func message(of model: String, in dialect: Dialect) -> String {
        dialect == .anthropic
            ? "\(model) does not support image input."
            : "the model \(model) does not accept images: send text, or choose a model that has the capability images"
    }

    /// Nil unless a server's error says that the prompt has too many, as vLLM's does.
    static func anthropicMessage(ofLimit serverMessage: String) -> String? {
        let introduction = "Too much media: "
        guard serverMessage.contains("image(s) may be provided"), !serverMessage.hasPrefix(introduction) else { return nil }
        return introduction + serverMessage
    }
}
