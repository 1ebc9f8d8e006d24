import Base

/// Text that a server has written about a user's request, or that quotes such text. It may repeat the conversation, so only the caller may read it.
///
/// No other module can get a `String` from it. Printing it gives a placeholder, so it cannot reach a log, a receipt, a finding or gossip. It leaves
/// only as the bytes of a response: see `ErrorBody.openAI(type:)` and `Dialect.lastEvent(message:code:members:of:)`.
package struct ServerWords: Sendable, Hashable {
    let text: String

    package init(_ text: String) { self.text = text }

    /// Whether the text passes a test, such as one that recognizes a kind of error.
    package func satisfies(_ test: (String) -> Bool) -> Bool { test(text) }

    package func map(_ transform: (String) -> String) -> ServerWords { ServerWords(transform(text)) }

    package func prefix(_ maxCharacters: Int) -> ServerWords { ServerWords(String(text.prefix(maxCharacters))) }
}

extension ServerWords: CustomStringConvertible, CustomReflectable {
    package var description: String { "(a server's words)" }
    package var customMirror: Mirror { Mirror(self, children: [:]) }
}

/// A sentence of the node that quotes a server is as private as the quote: `let message: ServerWords = "site \(site): \(words)"`.
extension ServerWords: ExpressibleByStringInterpolation {
    package struct StringInterpolation: StringInterpolationProtocol {
        fileprivate var text = ""

        package init(literalCapacity: Int, interpolationCount: Int) {}
        package mutating func appendLiteral(_ literal: String) { text += literal }
        package mutating func appendInterpolation(_ own: String) { text += own }
        package mutating func appendInterpolation(_ words: ServerWords) { text += words.text }
    }

    package init(stringLiteral text: String) { self.text = text }
    package init(stringInterpolation: StringInterpolation) { text = stringInterpolation.text }
}

extension ServerWords {
    /// The node's own message, followed by the server's if there is one.
    package init(_ message: String, quoting words: ServerWords?) {
        text = words.map { message + ": " + $0.text } ?? message
    }
}

// MARK: Responses to the caller

extension ErrorBody {
    /// The body of a response in OpenAI's format.
    package func openAI(type: String) -> [UInt8] {
        Array(openAIError(message: message.text, type: type, parameter: parameter?.text, code: code?.text).utf8)
    }
}

extension Dialect {
    package func worded(_ message: ServerWords, code: ServerWords) -> ServerWords {
        ServerWords(worded(message.text, code: code.text))
    }

    /// The final event of a stream that cannot continue.
    ///
    /// - Parameter members: further members of the error object, each preceded by a comma.
    package func lastEvent(message: ServerWords, code: ServerWords, members: String = "", of stream: BrokenStream) -> [UInt8]
    {
        let error =
            #""message":\#(jsonQuoted(message.text)),"type":"mesh_stream_interrupted","param":null,"#
            + #""code":\#(jsonQuoted(code.text))\#(members)"#
        return Array(lastEvent(error, of: stream).utf8)
    }
}
