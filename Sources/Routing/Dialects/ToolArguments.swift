import Base

/// What a tool is called with, in either direction. Models, and servers for tools without parameters, write nothing, or no JSON at all.
enum ToolArguments {
    /// An object, whatever was written. Text that is none stands in it as Anthropic says to give it back, so that nobody takes it for a call without
    /// arguments.
    static func object(_ arguments: WireValue?) -> WireValue {
        guard let arguments, !arguments.isNull, arguments.text?.allSatisfy(\.isWhitespace) != true else {
            return .members([:])
        }
        let object = arguments.unwrapped
        if object.pairs != nil { return object }
        return .members(["INVALID_JSON": .string(arguments.text ?? String(decoding: arguments.json, as: UTF8.self))])
    }

    /// An object as JSON text, as it is where it is one: servers parse the arguments of earlier calls, and refuse the request where they cannot.
    static func text(_ arguments: WireValue?) -> String {
        let object = object(arguments)
        if let text = arguments?.text, !text.allSatisfy(\.isWhitespace), arguments?.unwrapped.pairs != nil { return text }
        return String(decoding: object.json, as: UTF8.self)
    }

    /// Whether text is a whole JSON object.
    static func isWhole(_ text: String) -> Bool {
        text.utf8.last { $0 > 0x20 } == UInt8(ascii: "}") && WireValue.string(text).unwrapped.pairs != nil
    }
}
