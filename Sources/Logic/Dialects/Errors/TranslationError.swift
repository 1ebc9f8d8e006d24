/// Why a request cannot be translated: chat completions cannot express it, or it is invalid in its own API.
package struct TranslationError: Error, Equatable {
    package let message: String
    /// The path of the offending field, for an API whose errors name it apart from the message.
    package var parameter: String?
    /// The error's code, if it has a `parameter`.
    package var code = "unsupported_parameter"

    /// An error in the Messages API.
    ///
    /// - Parameter fieldPath: The field's path in Anthropic's notation: `messages.0.content.1`.
    static func untranslatable(_ fieldPath: String, _ reason: String) -> TranslationError {
        TranslationError(message: "\(fieldPath): \(reason)")
    }
}
