import Base

/// Converts tool call arguments in either direction. They may be empty or invalid JSON, from models or, for tools without parameters, from
/// servers.
package enum ToolArguments {
    /// The arguments as an object. Invalid JSON is wrapped as Anthropic recommends, so that it is not mistaken for a call without arguments.
    package static func object(_ arguments: WireValue?) -> WireValue {
        guard let arguments, !arguments.isNull, arguments.text?.allSatisfy(\.isWhitespace) != true else {
            return .members([:])
        }
        let object = arguments.unwrapped
        if object.isObject { return object }
        return .members(["INVALID_JSON": .string(arguments.text ?? String(decoding: arguments.json, as: UTF8.self))])
    }

    /// The arguments as the JSON text of an object, unchanged if already valid. Servers parse the arguments of earlier calls and reject the
    /// request if they cannot.
    static func text(_ arguments: WireValue?) -> WireValue {
        if let arguments, isValidText(arguments) { return arguments }
        return .string(WireJSON.buffer(of: object(arguments)).text)
    }

    static func isValidText(_ arguments: WireValue?) -> Bool {
        arguments?.isText == true && arguments?.unwrapped.isObject == true
    }
}

/// Finds the end of a tool call's arguments, reading each piece once.
struct ArgumentsProgress {
    private var depth = 0
    private var isInString = false
    private var isEscaped = false
    /// Whether the text so far ends with the brace that closes its object.
    private(set) var isComplete = false

    static func isComplete(_ arguments: String) -> Bool {
        var progress = ArgumentsProgress()
        progress.take(arguments)
        return progress.isComplete
    }

    mutating func take(_ piece: String) {
        for byte in piece.utf8 where !WireJSON.isSpace(byte) {
            isComplete = false
            if isEscaped {
                isEscaped = false
            } else if byte == UInt8(ascii: "\"") {
                isInString.toggle()
            } else if isInString {
                isEscaped = byte == UInt8(ascii: "\\")
            } else if byte == UInt8(ascii: "{") {
                depth += 1
            } else if byte == UInt8(ascii: "}") {
                depth -= 1
                isComplete = depth == 0
            }
        }
    }
}
